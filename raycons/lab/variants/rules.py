"""The rules of Raft and MultiPaxos that an experiment can change."""

import inspect
from collections.abc import Callable, Sequence, Set
from random import Random
from typing import ClassVar

from raycons.config import RaftSettings
from raycons.consensus.contract import EntryId, Proposal
from raycons.errors import BadArgument
from raycons.runtime.serialization import type_hints


class Rules:
    """The rules of one member. It creates an instance each time it starts."""

    protocol: ClassVar[str]
    """The protocol's name."""
    pre_vote: ClassVar[bool] = True
    """Set it to False for elections as in the papers, like the argument of `Experiment`."""
    member: str
    """The name of this member, such as "m1"."""
    settings: RaftSettings
    """The timing of the experiment."""
    random: Random
    """Draw random numbers from this generator, so that a simulation can be replayed."""
    _draw_default_timeout: Callable[[], float] | None = None  # set by the replica

    def election_timeout(self) -> float:
        """Return how many seconds to wait for the leader before starting an election.

        The member calls this each time it resets its timer. The default is a random time between
        one and two election timeouts. With pre-vote, the default is just over one timeout for the
        first follower, and a few milliseconds when the leader's connection closes.
        """
        if self._draw_default_timeout is not None:
            return self._draw_default_timeout()
        return self.settings.election_timeout_s * (1 + self.random.random())


class Raft(Rules):
    """Raft's rules. Override one, and pass the subclass to `check` or `Experiment`.

    The names of your own helper methods must start with an underscore.
    """

    protocol = "raft"

    def log_is_up_to_date(self, candidate: EntryId, own: EntryId) -> bool:
        """Whether a candidate's log is recent enough to get this member's vote (section 5.4.1).

        The arguments are the last entries of the two logs, each with `index` and `term`.
        """
        return (candidate.term, candidate.index) >= (own.term, own.index)

    def may_commit(self, entry: EntryId, term: int) -> bool:
        """Whether the leader of `term` may commit an entry that a quorum has stored (figure 8)."""
        return entry.term == term

    def is_election_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        """Whether the votes of `members`, out of all `voters`, elect a leader."""
        return 2 * len(members) > len(voters)

    def is_commit_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        """Whether `members`, out of all `voters`, can commit an entry or confirm a read."""
        return 2 * len(members) > len(voters)


class MultiPaxos(Rules):
    """The rules of MultiPaxos. Override one, and pass the subclass to `check` or `Experiment`.

    The names of your own helper methods must start with an underscore.
    """

    protocol = "multipaxos"

    def is_prepare_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        """Whether the promises of `members`, out of all `voters`, complete phase 1."""
        return 2 * len(members) > len(voters)

    def is_accept_quorum(self, members: Set[str], voters: Set[str]) -> bool:
        """Whether `members`, out of all `voters`, can choose a value or confirm a read."""
        return 2 * len(members) > len(voters)

    def pick_value(self, accepted: Sequence[Proposal]) -> Proposal | None:
        """Return the proposal that a new leader re-proposes in a slot, or None to reuse the slot.

        `accepted` has the proposals that acceptors have reported for the slot so far, each with
        its `ballot`. It is never empty. The leader does not ask about a value known to be chosen.
        """
        return max(accepted, key=lambda proposal: proposal.ballot)


SHIPPED: dict[str, type[Rules]] = {kind.protocol: kind for kind in (Raft, MultiPaxos)}


def new_rules(variant: type[Rules], member: str, settings: RaftSettings, random: Random) -> Rules:
    """An instance that already has its attributes when its `__init__` runs."""
    rules = variant.__new__(variant)
    rules.member, rules.settings, rules.random = member, settings, random
    variant.__init__(rules)
    return rules


def overrides(variant: type[Rules], *rules: str) -> bool:
    """Whether the variant changes one of these rules."""
    shipped = SHIPPED[variant.protocol]
    return any(getattr(variant, rule, None) is not getattr(shipped, rule, None) for rule in rules)


def check_variant(variant: object) -> type[Rules]:
    """Return a variant whose methods all take effect. Raises BadArgument.

    >>> class Mine(Raft):
    ...     def can_commit(self, entry, term): ...
    >>> check_variant(Mine)  # doctest: +ELLIPSIS
    Traceback (most recent call last):
    raycons.errors.BadArgument: Mine.can_commit is not a rule of Raft, ...
    """
    if not (isinstance(variant, type) and issubclass(variant, Raft | MultiPaxos)):
        raise BadArgument(
            f'protocol={variant!r}: expected "raft", "multipaxos", "caspaxos", or a subclass of '
            "raycons.lab.Raft, MultiPaxos or Node (the class, not an instance)"
        )
    shipped = SHIPPED[variant.protocol]
    rules, instance = public_methods(shipped), new_rules(variant, "m1", RaftSettings(), Random(0))
    for name in public_methods(variant):
        method = f"{variant.__name__}.{name}"
        if name not in rules:
            raise BadArgument(
                f"{method} is not a rule of {shipped.__name__}, so no member would call it. The "
                f"rules are {', '.join(rules)}. Start a helper's name with an underscore"
            )
        parameters = list(type_hints.signature(getattr(shipped, name)).parameters)
        try:
            type_hints.signature(getattr(instance, name)).bind(*parameters[1:])
        except TypeError:
            raise BadArgument(f"{method} must accept ({', '.join(parameters)})") from None
    return variant


def public_methods(kind: type) -> list[str]:
    """The methods that count as rules."""
    return [name for name, _ in inspect.getmembers(kind, inspect.isroutine) if name[0] != "_"]
