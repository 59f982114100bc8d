"""The status of the members' copies of a user's object, and the notes about them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

import msgspec

from raycons.config import MIB
from raycons.errors import PythonMismatch
from raycons.runtime.cluster.reports import Statuses, has_state

if TYPE_CHECKING:
    from raycons.runtime.cluster.member_actors import ClusterSpec

LONG_PAUSE_S = 0.5  # for a snapshot, or a call
PAUSED = (
    "a timer was dropped, so the others wait for two minutes: if they would fail too, fix their "
    "method, and call raycons.start with a higher version now"
)


class ObjectStatus(msgspec.Struct, frozen=True, kw_only=True):
    """One member's copy of the object in a cluster that was started with `state_machine=`."""

    name: str = ""  # of its class; "": the member has no copy yet
    version: int = 0
    restoring: bool = False  # from its snapshot and the calls since
    last_call: int = 0  # the id of the last call that it has applied; ids rise with the log
    compared_through: int = 0  # it was compared with another copy after all calls up to this id
    not_compared: tuple[str, ...] = ()  # fields that were compared only in part, or not at all
    comparing: bool = False  # whether its last results are still being compared
    divergence: str = ""  # in what the copies differ
    snapshots: int = 0  # since its process started
    saving: bool = False  # whether it is taking or storing one now
    snapshots_total_s: float = 0.0  # how long all of them took
    snapshot_bytes: int = 0  # of the last one
    snapshot_s: float = 0.0  # how long that took, including the comparison
    snapshot_pause_s: float = 0.0  # the part of it in which calls waited
    snapshot_peak_bytes: int = 0  # the memory of the forked process that took it
    snapshots_on_thread: str = ""  # why it does not fork, so that calls wait longer
    snapshot_problem: str = ""  # why the last attempt has failed
    lost_fields: str = ""  # which fields a snapshot would not restore, so that it takes none
    saved_through: int = 0  # a new Python can load its stored snapshot, of the calls up to this id
    dormant: str = ""  # why it cannot run the stored code, and waits for an upgrade
    waiters: int = 0  # the calls that wait at this member for their conditions
    timers: int = 0
    timer_failure: str = ""  # the last exception of a timer, since its process or version began
    timers_paused: bool = False  # because `raycons skip-call` has dropped one
    isolated_queries: tuple[str, ...] = ()  # these run in a forked process, which one has killed
    slow_methods: str = ""  # of the slowest log entry that took over 0.1 s, within ten minutes
    slow_s: float = 0.0  # how long that took
    stopped_at: int = 0  # the id of a call that it does not run; see `raycons skip-call`
    stopped_in: str = ""  # the method of that call
    stopped_because: str = ""
    finished_call: int = 0  # if it has stopped: the highest id that it has ever run to the end


def object_notes(cluster: ClusterSpec, statuses: Mapping[int, ObjectStatus | None]) -> list[str]:
    """What is wrong with the object, and the remedy."""
    copies = {id: each for id, each in statuses.items() if each is not None}
    if not copies:
        return []
    settings, everywhere = cluster.settings, copies.values()
    notes = [
        max((each.divergence for each in everywhere), key=len),
        max((each.snapshot_problem for each in everywhere), key=len),
        max((each.lost_fields for each in everywhere), key=len),
        max((each.timer_failure for each in everywhere), key=len),
        *(
            f"the object of replica {id} takes no calls, because {each.dormant}: call "
            "raycons.start with the class and a higher version"
            for id, each in copies.items()
            if each.dormant
        ),
        *(f"replica {id} is restoring its object" for id in copies if copies[id].restoring),
        *_stopped_notes(cluster.name, copies),
    ]
    if any(each.timers_paused and each.timers for each in everywhere):
        notes.append(PAUSED)
    notes += [
        f"the query {method} has crashed or hung, so it runs in a forked process, which is slow: "
        "fix it, and call raycons.start with a higher version"
        for method in sorted({name for each in everywhere for name in each.isolated_queries})
    ]
    slow = max(everywhere, key=lambda each: each.slow_s)
    if slow.slow_s > max(LONG_PAUSE_S, settings.raft.election_timeout_s):
        remedy = "do slow work in the caller, and pass its result"
        if settings.roles is None:
            remedy += '; with protocol="multipaxos" and roles=, it at least causes no election'
        notes.append(
            f"calls of {slow.name}.{slow.slow_methods} took {slow.slow_s:.1f} s, in which the "
            f"members served nothing else: {remedy}"
        )
    large = max(everywhere, key=lambda each: each.snapshot_pause_s)
    if large.snapshot_pause_s > LONG_PAUSE_S:
        cause = large.snapshots_on_thread and f", because {large.snapshots_on_thread}"
        notes.append(
            f"a snapshot of {large.name} has {large.snapshot_bytes / MIB:.0f} MiB and takes "
            f"{large.snapshot_s:.1f} s, of which calls wait for {large.snapshot_pause_s:.1f} s"
            f"{cause}: keep bulk data in cluster.kv(), or use a durable actor with a raycons.Map"
        )
    return [note for note in notes if note]


def _stopped_notes(name: str, copies: Mapping[int, ObjectStatus]) -> list[str]:
    notes = []
    for call in sorted({each.stopped_at for each in copies.values()} - {0}):
        stopped = {id: each for id, each in copies.items() if each.stopped_at == call}
        first = next(iter(stopped.values()))
        if any(has_applied(each, call) for each in copies.values()):
            remedy = "Another replica has applied it, so they keep trying: fix their hosts"
        else:
            remedy = (
                f"To drop the call, run `raycons skip-call {call} --name {name}`. To run it again, "
                "stop and start the cluster"
            )
        kind = max(each.name for each in copies.values())  # none while a copy is being restored
        method = f"{kind}.{first.stopped_in}" if kind else first.stopped_in
        notes.append(
            f"replicas {sorted(stopped)} have stopped at call {call}, {method}, "
            f"because {first.stopped_because}. {remedy}"
        )
    return notes


def check_code_can_run(statuses: Statuses) -> None:
    """Raise PythonMismatch if so many replicas need the old code that no majority can serve."""
    replicas = [*filter(has_state, statuses.values())]
    reasons = [each["reason"].partition(": ") for each in replicas if each["state"] == "failed"]
    stuck = [text for kind, _, text in reasons if kind in ("PythonMismatch", "PackageMismatch")]
    if stuck and 2 * len(stuck) >= len(replicas):
        raise PythonMismatch(stuck[0])


def has_applied(copy: ObjectStatus, call: int) -> bool:
    """Whether a caller may have the result of this call from the member."""
    return max(copy.last_call, copy.finished_call) >= call
