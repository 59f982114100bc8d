"""The interface of an experiment's back end, and the records that it returns.

A back end does as it is told: `faults` has checked each step. All times are seconds on the back
end's clock.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from raycons.charts.events import LOCAL_IO, Event, Kind
from raycons.config import MIB
from raycons.consensus.contract import Replica, Term
from raycons.consensus.quorum import Index, ReplicaId
from raycons.errors import BadArgument
from raycons.lab.variants.links import Links
from raycons.lab.variants.runner import MessageCounts
from raycons.runtime.member.protocol import Action, AddLearner

if TYPE_CHECKING:  # members import this module
    from raycons.lab.experiments.calls import Call, Period
    from raycons.lab.experiments.explanations.recorder import Recording
    from raycons.lab.experiments.objects.reports import ObjectReports

# The texts of crashes that no step has caused.
NODE_DIED = "loses its Ray node"
RAY_KILLED = "is killed by ray.kill"


class ImpossibleStep(BadArgument):
    """A step does not fit the members, or their current state. Nothing has changed."""


class Leadership(NamedTuple):
    """The running leader with the highest term."""

    term: Term = 0
    leader: ReplicaId = 0  # 0: none. In CASPaxos, the member that the first client uses.


class Placement(NamedTuple):
    """Where a member ran."""

    host: str  # its address
    node: str  # its id in Ray


class MemberLog(NamedTuple):
    """A member's log, without the entries that it has compacted."""

    terms: dict[Index, Term]  # in MultiPaxos, the ballot that first proposed each value
    commit: Index


def log_of(replica: Replica) -> MemberLog:
    """Read the log of a Raft or MultiPaxos replica."""
    log: Any = replica.log
    first = log.base.index + 1
    if not replica.ballot:
        indexes = range(first, log.last_index + 1)
        return MemberLog({index: log.term(index) for index in indexes}, replica.commit)
    entries: list[Any] = []
    while first + len(entries) <= log.decided:
        entries += log.slice(first + len(entries), log.decided, MIB)
    entries += [proposal.entry for proposal in log.open_from(first)]
    return MemberLog({entry.index: entry.term for entry in entries}, replica.commit)


class SafetyViolation(NamedTuple):
    """Something that a correct protocol never does."""

    at_s: float
    invariant: str
    explanation: str
    entry: Index = 0  # the affected one; 0: none


def failed_assertion(at_s: float, member: str, reason: str) -> SafetyViolation:
    """The violation of a member that found its own state impossible."""
    explanation = f"{member} crashed in a state that a correct protocol cannot reach ({reason})."
    return SafetyViolation(at_s, "assertion", explanation)


def without_messages(histories: list[list[Event]]) -> list[list[Event]]:
    """The other events, which are few."""
    messages = {Kind.SENT, Kind.RECEIVED, Kind.LOG, *LOCAL_IO}
    return [[event for event in history if event.kind not in messages] for history in histories]


class Observations(Protocol):
    """What a back end has seen so far."""

    violations: list[SafetyViolation]

    @property
    def now(self) -> float:
        """The current time."""

    @property
    def dropped(self) -> int:
        """How many operations were due, but never sent because the backlog was full."""

    @property
    def down(self) -> Collection[ReplicaId]:
        """The members without a process."""

    @property
    def paused(self) -> Collection[ReplicaId]:
        """The members whose process is frozen."""

    def leadership(self) -> Leadership:
        """The current leader."""

    def events(self, *, messages: bool) -> list[Event]:
        """The roles, commits and outages of all members in order, and some of their messages."""

    def recording(self) -> Recording:
        """The inputs and outputs of all members and connections."""

    def messages(self) -> MessageCounts:
        """The number of messages that members have sent to each other."""

    def logs(self) -> dict[ReplicaId, MemberLog]:
        """The logs; that of a killed member is its last one."""

    def calls(self, now: float) -> list[Call]:
        """The clients' operations as they were at `now`, in the order of their start."""

    def idle(self, now: float) -> list[Period]:
        """When the clients have rested between steps, with no operation in flight."""

    def placement(self) -> dict[ReplicaId, Placement]:
        """Where the members ran; empty in a simulation."""

    def close(self) -> None:
        """Release all processes and files. The results stay readable."""


class Backend(Observations, Protocol):
    """Members and clients. Each fault returns when it is in effect, with the time of its start."""

    @property
    def lost(self) -> Collection[ReplicaId]:
        """The members that cannot restart, because their Ray node has died."""

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """Let this time pass, or less if the condition comes true; returns whether it did."""

    def kill(self, id: ReplicaId, lose_writes: int = 0) -> float:
        """Kill a member's process, and undo its last syncs. Raises Unsupported on a real disk."""

    def restart(self, id: ReplicaId) -> float:
        """Start a killed member from its disk."""

    def pause(self, id: ReplicaId) -> float:
        """Freeze a member's process."""

    def resume(self, id: ReplicaId) -> float:
        """Unfreeze it."""

    def slow_disk(self, id: ReplicaId, delay_s: float) -> float:
        """Add this delay to each sync of a member, also after a restart."""

    def set_links(self, links: Links) -> float:
        """Replace all delays, losses and cuts. A cut also loses the messages in flight."""

    def commit_index(self) -> Index:
        """The highest commit index that any member has had."""


class BuiltInBackend(Backend, Protocol):
    """The further steps of raycons' own protocols."""

    def time_out(self, ids: Collection[ReplicaId]) -> float:
        """Let election timers expire. Raises ImpossibleStep for a leader, or Unsupported."""

    def request_transfer(self, leader: ReplicaId, successor: ReplicaId) -> bool:
        """Ask the leader to hand over; returns whether it has begun to."""

    def leader_status(self, timeout_s: float) -> dict[str, Any]:
        """Request the status of the leader, and run until it answers. Raises as a client does."""

    def change_members(self, action: Action, based_on: Index, timeout_s: float) -> None:
        """Request a change of the configuration with this index, in the same way."""

    def avoid(self, id: ReplicaId) -> None:
        """Send the next request for a status or a change to a member other than `id`."""

    def create(self, id: ReplicaId) -> AddLearner:
        """Start a member with an empty disk; returns the request that adds it."""

    def object_reports(self) -> ObjectReports:
        """The calls of a user's object that members have applied, and their copies."""
