"""The shipped replicas of Raft and MultiPaxos, with the decisions of a user's `Rules`."""

from collections.abc import Callable, Collection, Mapping
from functools import partial
from random import Random
from typing import Any

from msgspec.structs import replace

from raycons.config import RaftSettings
from raycons.consensus.common.election_timer import ElectionTimer
from raycons.consensus.common.state import ReplicaState
from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER, EntryId, Proposal, Term
from raycons.consensus.paxos.multipaxos.ballots import DECIDED, Ballot
from raycons.consensus.paxos.multipaxos.campaign import Campaign
from raycons.consensus.paxos.multipaxos.eras import Era
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.replica import RaftReplica
from raycons.consensus.shapes import Majorities
from raycons.errors import BadArgument
from raycons.lab.variants.rules import (
    SHIPPED,
    MultiPaxos,
    Raft,
    Rules,
    check_variant,
    new_rules,
    overrides,
    public_methods,
)
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.runtime.member.protocols import MakeReplica
from raycons.util.numeric import real_number

PAXOS_QUORUMS = ("is_prepare_quorum", "is_accept_quorum")


def replica_factory(
    variant: type[Rules] | None, settings: ClusterSettings, *, pre_vote: bool = True
) -> MakeReplica | None:
    """The constructor of a cluster's replicas; None: the protocol is unchanged.

    Raises BadArgument if a rule could not take effect in this cluster.
    """
    if variant is None and pre_vote:
        return None
    variant = check_variant(variant or SHIPPED[settings.protocol])
    if variant.protocol != settings.protocol:
        raise BadArgument(f"{variant.__name__} is not a variant of {settings.protocol}")
    if overrides(variant, *PAXOS_QUORUMS) and (
        settings.roles is not None or settings.quorums != Majorities()
    ):
        raise BadArgument(
            f"{variant.__name__} defines its own quorums, so it cannot have quorums= or roles="
        )
    pre_vote = pre_vote and variant.pre_vote
    if issubclass(variant, Raft):
        return partial(_RaftVariant, variant, pre_vote)
    return partial(_MultiPaxosVariant, variant, pre_vote)


class _VariantTimer(ElectionTimer):
    """Asks the rules for each timeout."""

    def __init__(
        self, rules: Rules, pre_vote: bool, settings: RaftSettings, random: Random
    ) -> None:
        super().__init__(settings, random)
        self._rules = rules
        self._pre_vote = pre_vote
        self._uses_default = False  # whether the rule called super() for the running timer

    def schedule_first_campaign(self, now: float) -> None:
        self._shorten(super().schedule_first_campaign, now)

    def schedule_quick_campaign(self, rank: int, now: float) -> None:
        if self._pre_vote:  # in the papers, a closed connection starts no election
            self._shorten(partial(super().schedule_quick_campaign, rank), now)

    def draw_timeouts(self, is_first: bool) -> float:
        draw, unit_s = super().draw_timeouts, self.settings.election_timeout_s
        drawn: dict[float, float] = {}  # by their seconds, since dividing those would round

        def default_s() -> float:
            timeouts = draw(is_first and self._pre_vote)
            drawn[timeouts * unit_s] = timeouts
            return timeouts * unit_s

        seconds = self._ask_timeout(default_s)
        if seconds <= 0:
            raise BadArgument(f"election_timeout() returned {seconds:g}: expected seconds above 0")
        self._uses_default = bool(drawn)
        return drawn.get(seconds, seconds / unit_s)

    def _shorten(self, shorten: Callable[[float], None], now: float) -> None:
        """Offer the protocol's early campaign to the rule, as the result of its `super()` call."""
        if not self._uses_default:
            return
        usual, self.deadline = self.deadline, NEVER
        shorten(now)
        if (early := self.deadline) != NEVER:
            default_s = early - now
            early += max(0.0, self._ask_timeout(lambda: default_s)) - default_s
        self.deadline = min(usual, early)

    def _ask_timeout(self, default_s: Callable[[], float]) -> float:
        self._rules._draw_default_timeout = default_s
        answer = self._rules.election_timeout()
        if (seconds := real_number(answer)) is None:
            raise BadArgument(f"election_timeout() returned {answer!r}: expected seconds above 0")
        return seconds


class _Variant(ReplicaState):
    """The first base of both variants; the second is the protocol's replica."""

    def __init__(
        self,
        variant: type[Rules],
        pre_vote: bool,
        id: ReplicaId,
        start: Any,
        settings: RaftSettings,
        random: Random,
        now: float,
        version: int,
    ) -> None:
        # The papers have no pre-vote, and none of idle pacing, ranked followers, handovers and
        # leader stickiness. Only leases need the last one for safety, and experiments have none.
        self.pre_vote = self.avoids_lossy_links = pre_vote
        settings = settings if pre_vote else replace(settings, idle_pace=1)
        self.rules = new_rules(variant, member_label(id), settings, random)
        for name in public_methods(variant):
            setattr(self.rules, name, partial(_call_rule, name, getattr(self.rules, name)))
        initialize_replica: Callable[..., None] = super().__init__
        initialize_replica(id, start, settings, random, now, version)

    def new_timer(self, random: Random) -> ElectionTimer:
        return _VariantTimer(self.rules, self.pre_vote, self.settings, random)

    def hears_leader(self, now: float) -> bool:
        return self.pre_vote and super().hears_leader(now)


class _RaftVariant(_Variant, RaftReplica):
    rules: Raft

    def become_pre_candidate(self, now: float, reason: str) -> None:
        if self.pre_vote:
            super().become_pre_candidate(now, reason)
        else:
            self.become_candidate(now, release=False)

    def is_up_to_date(self, last: tuple[Index, Term]) -> bool:
        return bool(self.rules.log_is_up_to_date(EntryId(*last), self.log.last))

    def may_commit(self, index: Index) -> bool:
        return self.rules.may_commit(EntryId(index, self.log.term(index) or 0), self.term)

    def elected_by(self, granted: Collection[ReplicaId]) -> bool:
        halves = self.configuration.halves
        return all(self.rules.is_election_quorum(*_named(granted, half)) for half in halves)

    def can_still_win(self, refused: Collection[ReplicaId]) -> bool:
        return self.elected_by(self.configuration.electors.difference(refused))

    def can_commit_with(self, members: Collection[ReplicaId]) -> bool:
        halves = self.configuration.halves
        return all(self.rules.is_commit_quorum(*_named(members, half)) for half in halves)

    def quorum_index(self, acknowledged: Mapping[ReplicaId, int]) -> int:
        for index in sorted(set(acknowledged.values()), reverse=True):
            if self.can_commit_with([id for id, last in acknowledged.items() if last >= index]):
                return index
        return 0


class _MultiPaxosVariant(_Variant, MultiPaxosReplica):
    rules: MultiPaxos

    def become_pre_candidate(self, now: float, reason: str) -> None:
        if self.pre_vote:
            super().become_pre_candidate(now, reason)
        else:
            self.become_candidate(now, release=False)

    def new_era(self, slot: Index, configuration: Configuration) -> Era:
        era = super().new_era(slot, configuration)
        if era.quorums is None or not overrides(type(self.rules), *PAXOS_QUORUMS):
            return era
        return era._replace(quorums=_CustomQuorums(self.rules, configuration.voters))

    def new_campaign(self, released: Ballot, now: float) -> Campaign:
        return _VariantCampaign(self, released, now)


class _VariantCampaign(Campaign):
    """Asks the rules which of the reported proposals to repeat."""

    def __init__(self, replica: _MultiPaxosVariant, released: Ballot, now: float) -> None:
        super().__init__(replica, replica.acceptor, replica.learner, released, now)
        self._rules = replica.rules
        self._all_reported: dict[Index, list[Proposal]] = {}

    def note_reported(self, proposal: Proposal) -> None:
        slot, state = proposal.entry.index, self._state
        if proposal.ballot == DECIDED or slot <= state.commit or slot in state.chosen:
            super().note_reported(proposal)
            return
        accepted = self._all_reported.setdefault(slot, [])
        accepted.append(proposal)
        picked = self._rules.pick_value(list(accepted))
        if picked is None:
            self.reported.pop(slot, None)
        elif picked in accepted:
            self.reported[slot] = picked
        else:
            raise BadArgument(f"pick_value() returned {picked!r}: expected a proposal or None")


class _CustomQuorums:
    """A `QuorumSystem` that asks the rules."""

    def __init__(self, rules: MultiPaxos, acceptors: frozenset[ReplicaId]) -> None:
        self._rules = rules
        self.acceptors = acceptors

    def prepares(self, granted: Collection[ReplicaId]) -> bool:
        return self._rules.is_prepare_quorum(*_named(granted, self.acceptors))

    def chooses(self, accepted: Collection[ReplicaId]) -> bool:
        return self._rules.is_accept_quorum(*_named(accepted, self.acceptors))


def _call_rule(name: str, rule: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
    """Only the replica's own assertions may count as a violation of safety."""
    try:
        return rule(*arguments, **named)
    except AssertionError as error:
        raise RuntimeError(f"an assertion in the rule {name} failed: {error}") from error


def _named(
    members: Collection[ReplicaId], voters: frozenset[ReplicaId]
) -> tuple[set[str], set[str]]:
    return {member_label(id) for id in members if id in voters}, set(map(member_label, voters))
