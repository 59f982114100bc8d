"""What the buttons do. Each action returns one sentence about its result."""

import asyncio
import os
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Awaitable, Callable
from typing import Any

from raycons import aio
from raycons.aio import AsyncCluster, AsyncJob
from raycons.dashboard.parameters import Missing, Query
from raycons.errors import BadArgument, ClusterError, JobCancelled
from raycons.features.jobs.map_batches.handle import AsyncFileJob
from raycons.runtime.system.python import PYTHON, with_path
from raycons.util.formatting import counted

Action = Callable[[AsyncCluster, Query], Awaitable[str]]


async def batch_retry(cluster: AsyncCluster, query: Query) -> str:
    """Run one failed unit again, or a group; or all, which also resumes a cancelled batch."""
    units = [query.number("number")] if "number" in query else None
    group = query.get("group")
    # The handle that retries also waits for the batch, which with `detached=False` would keep it
    # running after its own program has ended.
    async with await aio.connect(cluster.name) as own:
        batch = await _batch(own, query)
        before = await batch.progress()
        try:
            count = await batch.retry(units=units, group=group)
        except JobCancelled:
            raise BadArgument("The job is cancelled. Resume all of it on its page.") from None
    noun = "row" if isinstance(batch, AsyncFileJob) else "unit"
    retrying = f"Retrying {counted(count, noun)}." if count else ""
    if units is None and group is None and (before.cancelled or before.trouble):
        return f"The job has resumed. {retrying}".strip()
    if not count:
        raise Missing(f"No such {noun} has failed.")
    return retrying


async def batch_cancel(cluster: AsyncCluster, query: Query) -> str:
    """Run no more units."""
    await (await _batch(cluster, query)).cancel()
    return "The job was cancelled. Its results are kept."


async def batch_delete(cluster: AsyncCluster, query: Query) -> str:
    """Delete a batch with its results."""
    _check_confirmed(query)
    await (await _batch(cluster, query)).delete()
    return "The job was deleted."


async def queue_retry(cluster: AsyncCluster, query: Query) -> str:
    """Free one failed item, or a group, or all."""
    count = await cluster.queue(query.text("name")).retry(_items(query), group=query.get("group"))
    if not count:
        raise Missing("No such item has failed.")
    return f"Retrying {counted(count, 'item')}."


async def queue_discard(cluster: AsyncCluster, query: Query) -> str:
    """Delete one item, or a group of failed ones, or all that have failed."""
    _check_confirmed(query)
    count = await cluster.queue(query.text("name")).discard(_items(query), group=query.get("group"))
    if not count:
        raise Missing("There is no such item, or a worker has taken it.")
    return f"Discarded {counted(count, 'item')}."


async def queue_pause(cluster: AsyncCluster, query: Query) -> str:
    """Hand out no items."""
    queue = cluster.queue(query.text("name"))
    stats = await queue.stats()
    has_items = stats.free or stats.taken or stats.delayed or stats.failed
    if not (has_items or stats.paused or await queue.holders(1)):
        raise Missing(f"No queue {queue.name!r} has items or workers.")
    await queue.pause()
    return "The queue is paused."


async def queue_resume(cluster: AsyncCluster, query: Query) -> str:
    """Hand out items again."""
    if not await cluster.queue(name := query.text("name")).resume():
        raise Missing(f"No queue {name!r} is paused.")
    return "The queue has resumed."


async def actor_restart(cluster: AsyncCluster, query: Query) -> str:
    """Start a durable actor again; in another process, because that may load the actor's class."""
    name = query.text("name")
    command = "actors", "restart", "--name", cluster.name, "--format", "json", "--", name
    process = await asyncio.create_subprocess_exec(
        *(*PYTHON, "-m", "raycons.cli", *command),
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=PIPE,
        env=with_path(os.environ, os.curdir),  # the actor's class may be there
    )
    result, errors = await process.communicate()
    if process.returncode and result:
        raise Missing(f"There is no durable actor {name!r}.")
    if process.returncode:
        raise ClusterError(errors.decode(errors="replace").strip().rpartition("\n")[2])
    return "The actor was restarted."


async def member_lead(cluster: AsyncCluster, query: Query) -> str:
    """Transfer the lead."""
    return f"Member {await cluster.transfer_leader(query.number('id'))} is the leader."


async def member_kill(cluster: AsyncCluster, query: Query) -> str:
    """End a member's process."""
    await cluster.kill_member(query.number("id"))
    return "The member was killed. Ray will restart it."


async def member_isolate(cluster: AsyncCluster, query: Query) -> str:
    """Disconnect a member from the others, and from clients."""
    await cluster.fault(query.number("id"), isolate=True)
    return "The member is isolated."


async def member_heal(cluster: AsyncCluster, query: Query) -> str:
    """Connect it again."""
    await cluster.fault(query.number("id"), isolate=False)
    return "The member is reconnected."


async def _batch(cluster: AsyncCluster, query: Query) -> AsyncJob[Any]:
    return await cluster.job(query.text("name"))


def _items(query: Query) -> list[int] | None:
    return [query.number("id")] if "id" in query else None


def _check_confirmed(query: Query) -> None:
    if query.get("confirmed") != "yes":
        raise BadArgument("this permanently deletes data; to confirm, add confirmed=yes to the URL")


ACTIONS: dict[str, Action] = {
    action.__name__.replace("_", "-"): action
    for action in (
        batch_retry, batch_cancel, batch_delete,
        queue_retry, queue_discard, queue_pause, queue_resume,
        actor_restart,
        member_lead, member_kill, member_isolate, member_heal,
    )
}  # fmt: skip
