"""The status of a replica, as plain values for JSON."""

from collections import deque
from typing import Any, NamedTuple

import msgspec

from raycons.config import RaftSettings
from raycons.consensus.configuration import Configuration, Duty, Peer
from raycons.consensus.contract import NEVER, Replica
from raycons.consensus.paxos.multipaxos.ballots import Ballot, owner_of, round_of
from raycons.runtime.member.ports import EnginePorts

MAX_ROLE_CHANGES = 32  # in the status, enough for several elections
MAX_ELECTIONS = 8
ADVISED_ROUND_TRIPS = 5  # in an election timeout
BRIEF_S = 3.0  # more than the time between the answers of two members to one `status`
COMMIT_SAMPLES = 6  # in that time
TIMEOUT_CHECK_S = 1.0  # between two comparisons of the election timeout with the round trips
WARN_AGAIN_S = 600.0  # about an election timeout that is too short


class RoleChange(NamedTuple):
    """A change of a replica's role, with its time and reason."""

    at_s: float  # by `raycons.runtime.member.clock`, which is the same for all processes of a host
    role: str
    term: int
    leader: int  # 0: unknown
    reason: str


class ElectionWon(NamedTuple):
    """An election that a replica has won."""

    term: int
    ago_s: float
    reason: str  # why the replica campaigned
    # From the last message of the former leader until the win; None: it has known no leader.
    leaderless_s: float | None


class RoleHistory:
    """The latest role changes of a replica, and the elections that it has won."""

    def __init__(self) -> None:
        self._changes: deque[RoleChange] = deque(maxlen=MAX_ROLE_CHANGES)
        self._wins: deque[tuple[RoleChange, float]] = deque(maxlen=MAX_ELECTIONS)
        self._cause = ""  # the reason of the first change since it had a leader

    @property
    def is_leader(self) -> bool:
        """Whether the last change made it the leader."""
        return bool(self._changes) and self._changes[-1].role == "leader"

    def add(self, change: RoleChange, led_at_s: float) -> None:
        """Record a change; `led_at_s` is when the replica last heard from a leader, or was one."""
        self._changes.append(change)
        cause = self._cause or change.reason
        if change.role == "leader":
            self._wins.append((change._replace(reason=cause), change.at_s - led_at_s))
        self._cause = "" if change.leader else cause

    def describe(self, now: float) -> dict[str, Any]:
        """Its part of a member's status."""
        return {
            "role_changes": [tuple(change) for change in self._changes],
            "elections": [
                (won.term, now - won.at_s, won.reason, gap_s if gap_s < NEVER else None)
                for won, gap_s in self._wins
            ],
        }


def ballot_field(ballot: Ballot) -> str:
    """The `ballot` of a status, in the spelling that programs and earlier releases parse.

    >>> ballot_field(7 << 32 | 3)
    '7 of replica 3'
    """
    return f"{round_of(ballot)} of replica {owner_of(ballot)}"


def brief_s(settings: RaftSettings) -> float:
    """How long a healthy member may lag or be silent, during an election or in an idle group."""
    idle_interval_s = settings.heartbeat_interval_s * settings.idle_pace
    return max(BRIEF_S, 5 * settings.election_timeout_s, 5 * idle_interval_s)


class CommitHistory:
    """A replica's commit index of a few seconds ago, which every healthy member has reached."""

    def __init__(self, settings: RaftSettings, now: float) -> None:
        self.due_at = now  # call `add` with the first event after this time
        self._interval_s = brief_s(settings) / COMMIT_SAMPLES
        self._samples = deque([0] * (COMMIT_SAMPLES + 1), maxlen=COMMIT_SAMPLES + 1)

    @property
    def earlier(self) -> int:
        """The index, at least `brief_s` ago."""
        return self._samples[0]

    def add(self, commit: int, now: float) -> None:
        """Record the present index."""
        self._samples.append(commit)
        self.due_at = now + self._interval_s


class TimeoutCheck:
    """Warns if the election timeout is too short for the round trips."""

    def __init__(self, replica: Replica, ports: EnginePorts, now: float) -> None:
        self._replica = replica
        self._ports = ports
        self.due_at = now  # call `step` with the first tick after this time

    def step(self, now: float) -> None:
        """Compare them once."""
        warning = timeout_warning(self._replica, now)
        self.due_at = now + (WARN_AGAIN_S if warning else TIMEOUT_CHECK_S)
        if warning:
            self._ports.event("election-timeout-too-short", {"warning": warning})


def replica_status(replica: Replica, now: float) -> dict[str, Any]:
    """The protocol's part of a member's status: role, log, configuration, followers."""
    configuration = replica.listed
    return {
        "id": replica.id,
        "role": _role(replica, configuration),
        "term": replica.term,
        "ballot": ballot_field(replica.term) if replica.ballot else "",
        "leader": replica.leader,
        "commit": replica.commit,
        "log_first": replica.log.base.index + 1,
        "log_last": replica.log.last_index,
        "newest_entry": replica.newest_entry._asdict(),
        "retired": replica.retired,
        "timeout_warning": timeout_warning(replica, now),
        "configuration_index": replica.configuration_index,
        "configuration": msgspec.to_builtins(configuration),  # `msgspec.convert` restores it
        "group_version": configuration.version,
        "newest_version": replica.versions.newest,
        "joint": configuration.joint,
        "members": [_describe_peer(peer) for peer in configuration.peers],
        "followers": {
            str(id): {
                "match": progress.match,
                "lag": replica.log.last_index - progress.match,
                "mode": progress.condition,
                "silent_s": round(now - progress.heard_at, 4),
            }
            for id, progress in replica.progress.items()
        },
    }


def timeout_warning(replica: Replica, now: float) -> str:
    """The warning if the election timeout is too short for a measured round trip; otherwise ""."""
    configuration = replica.configuration
    rtt_s = replica.round_trips.excessive_s(configuration.electors | configuration.proposers, now)
    if not rtt_s:
        return ""
    return (
        f"the election timeout of {1e3 * replica.settings.election_timeout_s:g} ms is too short "
        f"for round trips of {1e3 * rtt_s:.0f} ms between members, so elections may fail; stop "
        "the cluster, and call raycons.start with "
        f"raft=RaftSettings(election_timeout_s={ADVISED_ROUND_TRIPS * rtt_s:.2g})"
    )


def _role(replica: Replica, configuration: Configuration) -> str:
    peer = configuration.peer(replica.id)
    if peer is not None and peer.duty in (Duty.ACCEPTOR, Duty.REPLICA):
        return peer.duty.name.lower()
    leads = replica.id in configuration.electors | configuration.proposers
    return str(replica.role) if leads else "learner"


def _describe_peer(peer: Peer) -> dict[str, Any]:
    return {
        "id": peer.id,
        "nonce": peer.nonce,
        "role": peer.role.name.lower(),
        "leaving": peer.leaving,
        "replaces": peer.replaces,
        "host": peer.host,
        "duty": peer.duty.name.lower(),
    }
