"""Decides how to replace lost replicas, step by step; a pure function of the observed state.

Rules:

- There is one change at a time, based on the configuration that it names. Nothing else begins until
  it has finished.
- A replica is replaced by one joint change, in which the successor takes the place of the lost one:
  the quorum never becomes smaller.
- A replica that is away may return, so it is replaced only after a grace period. A replica that
  reports that its store is missing or damaged is replaced at once.
- A host that returns gets its replica back, unless a successor has begun to join. The replica has a
  new grace period in which to open its store.
- If several replicas are lost, the first to be replaced is the one whose successor allows the group
  to survive the most further losses: in a grid, or with weights, replicas differ in this.
- No host gets a second voter, unless voters had to share hosts from the start. Without a suitable
  host, wait and report it.
- If members share a host and another host is free, one moves there after the grace period, as if it
  were replaced. It serves until its successor does. No member moves while another is away.
- A replica goes only to a host that may hold one (`cluster.eligibility`), and moves away from any
  other once such a host is free. A group that lives on other hosts already, as one of an earlier
  release may, still uses them to replace a lost replica.
- A host that cannot write gets no replica.
- Without a leader nothing is replaced, because the group cannot decide it.
"""

from collections.abc import Collection, Mapping, Sequence, Set
from typing import NamedTuple

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.runtime.cluster.eligibility import DRAINING
from raycons.runtime.cluster.status import tolerated_in
from raycons.runtime.cluster.supervision.placement import host_for_rebalancing, host_for_replacement
from raycons.runtime.transport.contract import PeerId

UNRECOVERABLE = ("vacant", "retired")
UNRECOVERABLE_GRACE_S = 1.0  # a vacant member may be about to be created
STEADY_S = 60.0  # a failed member that serves for this long counts as recovered


class ReplaceReplica(NamedTuple):
    """Create a replica on `host`, to replace `lost`."""

    lost: PeerId
    host: str
    reason: str


class DiscardLearner(NamedTuple):
    """Remove a joining replica that was lost before it caught up."""

    id: PeerId
    reason: str


class RestartReplica(NamedTuple):
    """The replica has no actor, and its host is alive: create its actor there."""

    id: PeerId
    host: str


class KillStrayActor(NamedTuple):
    """The actor belongs to no replica of the configuration: end it."""

    id: PeerId


RepairStep = ReplaceReplica | DiscardLearner | RestartReplica | KillStrayActor


class RepairPlan(NamedTuple):
    """What to do now, and what to report in the status."""

    steps: tuple[RepairStep, ...]
    notes: tuple[str, ...]


class DowntimeTracker:
    """Records when each replica stopped serving.

    A short recovery between two failures does not count.
    """

    def __init__(self) -> None:
        self._since: dict[PeerId, float] = {}
        self._failed_at: dict[PeerId, float] = {}
        self._serving: frozenset[PeerId] = frozenset()
        self.nodes: dict[PeerId, str] = {}  # the Ray node on which each replica last ran

    def record(self, listed: Set[PeerId], states: Mapping[PeerId, str], now: float) -> None:
        self._serving = frozenset(id for id in listed if states.get(id) == "serving")
        self._failed_at |= {id: now for id in listed if states.get(id) == "failed"}
        back = {id for id in self._serving if now - self._failed_at.get(id, -STEADY_S) >= STEADY_S}
        kept = {id: since for id, since in self._since.items() if id in listed and id not in back}
        self._since = dict.fromkeys(listed - self._serving, now) | kept

    def note_returns(
        self, states: Mapping[PeerId, str], responding: Collection[str], now: float
    ) -> set[PeerId]:
        """Restart the grace periods of the replicas whose hosts have returned; returns their ids.

        `states` has the replicas on living hosts. A host returns as a new Ray node, so the old one
        is not among the `responding` nodes. Until Ray declares it dead, its actor is "unreachable".
        """
        returned = {
            id
            for id, state in states.items()
            if (state == "gone" or (state == "unreachable" and id in self.nodes))
            and self.nodes.get(id) not in responding
        }
        self._since |= dict.fromkeys(returned, now)
        return returned

    def note_restarts(self, restarted: Collection[PeerId], now: float) -> None:
        """Restart the grace periods of replicas that have new actors, perhaps on new nodes."""
        self._since |= dict.fromkeys(restarted, now)
        self.nodes = {id: node for id, node in self.nodes.items() if id not in restarted}

    @property
    def down_since(self) -> Mapping[PeerId, float]:
        """The replicas that do not serve, with the time at which each stopped."""
        return {id: since for id, since in self._since.items() if id not in self._serving}


def plan_repair(
    *,
    configuration: Configuration,
    states: Mapping[PeerId, str],
    lost_since: Mapping[PeerId, float],
    alive: Collection[str],
    now: float,
    grace_s: float,
    excluded: Collection[str] = (),
    last_resort: Collection[str] = (),
    returned: Collection[PeerId] = (),
) -> RepairPlan:
    """The next steps.

    `states` has the state of each member's actor ("gone" or absent: it has none), `lost_since` the
    time at which each stopped serving, and `alive` the ids of the hosts that could hold a replica
    now. The `excluded` among them get no new one, but those in `last_resort` do if the group lives
    on such hosts already and no other host fits. The `returned` replicas are not replaced, because
    their hosts are back.
    """
    notes = [f"the host of replica {id} is back; it resumes there" for id in sorted(returned)]
    lost_since = {id: since for id, since in lost_since.items() if id not in returned}
    steps: list[RepairStep] = [
        RestartReplica(peer.id, peer.host)
        for peer in configuration.peers
        if states.get(peer.id, "gone") == "gone" and peer.host in alive
    ]
    steps += [
        KillStrayActor(id)
        for id in states
        # From `next_id` on, the actor is newer than the configuration. A reserved id that is not
        # listed belongs to an addition that failed half way, because none is in progress now.
        if id not in configuration.ids and id < configuration.next_id
    ]
    choices = [[host for host in alive if host not in excluded]]
    if any(peer.host in last_resort for peer in configuration.peers):
        choices.append([*last_resort])
    change = _membership_step(configuration, states, lost_since, choices, now, grace_s, notes)
    if change is not None:
        steps.append(change)
    return RepairPlan(tuple(steps), tuple(notes))


def _membership_step(
    configuration: Configuration,
    states: Mapping[PeerId, str],
    lost_since: Mapping[PeerId, float],
    choices: Sequence[Collection[str]],
    now: float,
    grace_s: float,
    notes: list[str],
) -> RepairStep | None:
    def is_past_grace(id: PeerId) -> bool:
        hopeless = states.get(id) in UNRECOVERABLE
        limit_s = min(grace_s, UNRECOVERABLE_GRACE_S) if hopeless else grace_s
        return id in lost_since and now - lost_since[id] >= limit_s

    if configuration.joint:
        notes.append("a change of voters is in progress")
        return None
    for peer in configuration.peers:
        if peer.role != Role.JOINING:
            continue
        if is_past_grace(peer.id):
            return DiscardLearner(
                peer.id, f"joining replica {peer.id} was lost before it caught up"
            )
        place = f" in place of replica {peer.replaces}" if peer.replaces else ""
        notes.append(f"replica {peer.id} joins{place}")
        return None
    kept = _maintained(configuration)
    serving = frozenset(peer.id for peer in kept if peer.id not in lost_since)
    lost = [peer for peer in kept if peer.id in lost_since]
    lost.sort(key=lambda peer: -tolerated_in(configuration, serving | {peer.id}))
    for peer in lost:
        why = f"replica {peer.id} is {states.get(peer.id, 'gone')}"
        if not is_past_grace(peer.id):
            left = grace_s - (now - lost_since[peer.id])
            notes.append(f"{why}; it is replaced in {max(0.0, left):.0f} s unless it returns")
            continue
        alike = [other.host for other in kept if other.duty == peer.duty]
        homes = (host_for_replacement(hosts, alike, peer.host) for hosts in choices)
        host = next(filter(None, homes), None)
        if host is None:
            others = "others like it" if configuration.has_separate_roles else "other voters"
            notes.append(f"{why}; no host is free of {others}: waiting for one")
            continue
        return ReplaceReplica(peer.id, host, why)
    return None


def _maintained(configuration: Configuration) -> list[Peer]:
    """The voters, or with separate roles all members. Each role is spread over hosts by itself."""
    peers = configuration.peers
    return [peer for peer in peers if configuration.has_separate_roles or peer.role == Role.VOTER]


def next_evacuation_step(
    configuration: Configuration,
    misplaced: Mapping[PeerId, str],
    allowed: Collection[str],
    leader: PeerId,
) -> ReplaceReplica | None:
    """The next move of a healthy group off hosts that may hold no replica; None if no host is free.

    `misplaced` has the members on such hosts, with the reasons. Those on draining hosts move first,
    and otherwise the leader moves last.
    """
    peers = _maintained(configuration)
    movers = (peer for peer in peers if peer.id in misplaced)
    for peer in sorted(movers, key=lambda it: (misplaced[it.id] != DRAINING, it.id == leader)):
        alike = [other.host for other in peers if other.duty == peer.duty]
        host = host_for_replacement(allowed, alike, peer.host)
        if host is not None:
            why = f"the host of replica {peer.id} {misplaced[peer.id]}, and {host} is free"
            return ReplaceReplica(peer.id, host, why)
    return None


def next_rebalancing_step(
    configuration: Configuration, alive: Collection[str], leader: PeerId
) -> ReplaceReplica | None:
    """The next move of a healthy group towards one member on each host; None if no move helps."""
    for duty in Duty:
        homes = {peer.id: peer.host for peer in _maintained(configuration) if peer.duty == duty}
        if move := host_for_rebalancing(alive, homes, leader):
            id, host = move
            why = f"replica {id} shares host {homes[id]}, and {host} is free"
            return ReplaceReplica(id, host, why)
    return None


class Rebalancer:
    """Lets members move to free hosts, one at a time, each after a grace period."""

    def __init__(self) -> None:
        self._possible_since: float | None = None

    def due(self, move: ReplaceReplica | None, now: float, grace_s: float) -> RepairPlan:
        """Carry out the next step of evacuation or rebalancing, or wait and report it."""
        if move is None:
            self._possible_since = None
            return RepairPlan((), ())
        if self._possible_since is None:
            self._possible_since = now
        left_s = grace_s - (now - self._possible_since)
        if left_s > 0:
            return RepairPlan((), (f"{move.reason}; it moves there in {left_s:.0f} s",))
        self._possible_since = now
        return RepairPlan((move,), (f"{move.reason}; it moves there",))
