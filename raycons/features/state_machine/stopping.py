"""Takes a last snapshot before a cluster stops, so that a new Python needs to replay no call."""

import asyncio
import contextlib
from collections.abc import Mapping
from typing import Any

from raycons.errors import RayconsError
from raycons.runtime.cluster.joining import Connection
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.state_machines.kv.objects import BY_NAME_FORMAT, Checkpoint, LastCheckpoint

POLL_S = 0.05
REPLY_S = 3.0  # a cluster that has lost its quorum must stop, too
PATIENCE_S = 10.0  # besides the time for the snapshots themselves

Status = Mapping[str, Any]


async def take_last_snapshot(members: MemberActors, timeout_s: float) -> None:
    """Wait until each member that can has stored a snapshot with all calls so far."""
    statuses = (await members.statuses()).values()
    if any(each.get("newest_version", BY_NAME_FORMAT) < BY_NAME_FORMAT for each in statuses):
        return  # a cluster of 0.9.0 must stop, too
    copies = {each["id"]: each["state_machine"] for each in statuses if _has_copy(each)}
    last_call = max((each["last_call"] for each in copies.values()), default=0)
    has_timers = any(each["timers"] for each in copies.values())
    waiting = [id for id, each in copies.items() if has_timers or _is_behind(each, last_call)]
    if not waiting:
        return
    patience_s = PATIENCE_S + 4 * max(each["snapshot_s"] for each in copies.values())
    now = asyncio.get_running_loop().time
    deadline = now() + timeout_s
    with contextlib.suppress(TimeoutError, RayconsError):
        async with (
            asyncio.timeout(min(timeout_s, patience_s)) as limit,
            await Connection.open(members.cluster_spec, None) as connection,
        ):
            checkpoint = LastCheckpoint(-1) if has_timers else Checkpoint(-1)
            reply_s = REPLY_S + patience_s - PATIENCE_S
            if has_timers:  # the leader may propose some before it has applied the first one
                await connection.client.submit(checkpoint, reply_s)
                last_call = (await connection.client.submit(checkpoint, reply_s)).id
            while waiting:
                await connection.client.submit(checkpoint, reply_s)  # a busy member leaves one out
                await asyncio.sleep(POLL_S)
                found = {id: await members.status(id) for id in waiting}
                waiting = [id for id in waiting if _is_saving(found[id], last_call)]
                if any(found[id]["state_machine"]["saving"] for id in waiting):
                    limit.reschedule(min(deadline, now() + patience_s))  # the object has grown


def _has_copy(status: Status) -> bool:
    copy = status.get("state_machine")
    is_active = copy and (copy["name"] or copy["restoring"]) and not copy.get("stopped_at")
    return bool(is_active) and status["state"] == "serving"


def _is_saving(status: Status, last_call: int) -> bool:
    copy = status["state_machine"] if _has_copy(status) else None
    if copy is None or copy["snapshot_problem"] or copy["lost_fields"]:
        return False
    return _is_behind(copy, last_call)


def _is_behind(copy: Status, last_call: int) -> bool:
    """After a restart, members could not tell whose results the callers have got."""
    return bool(copy["saved_through"] < last_call or copy.get("comparing"))
