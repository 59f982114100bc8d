"""Mistakes in single-decree Paxos for the explorer, each with the smallest scope that shows it.

Most need two ballots. If one proposer has to begin twice, two acceptors are nearly always enough.
The scopes lose all refusals, because no mistake needs them.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from raycons.consensus.paxos.synod import Acceptor, Proposer
from raycons.consensus.quorum import Flexible
from raycons.errors import BadArgument
from raycons.selftest.model_checking.synod import SynodStateSpace
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.registry import Mutation

PAPER = "Paxos Made Simple, section 2.2"


class SynodMutant(NamedTuple):
    """A mistake that can be planted into the shipped roles."""

    name: str
    description: str  # one line
    source: str  # the text that warns of it
    acceptors: int  # of a scope that shows it
    rounds: tuple[int, int]  # of its two proposers
    plant: Mutation

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Plant the mistake into the shipped code of this process, until the context ends."""
        with Patch() as patch:
            self.plant(patch)
            yield

    def state_space(self) -> SynodStateSpace:
        """The scope that shows it; create and explore it while the mistake is planted."""
        return SynodStateSpace(2, self.acceptors, self.rounds, refusals=False)


_synod_mutants: dict[str, SynodMutant] = {}


def synod_mutant(
    source: str = PAPER, acceptors: int = 3, rounds: tuple[int, int] = (1, 1)
) -> Callable[[Mutation], Mutation]:
    """Register the decorated function, whose docstring describes the mistake, under its name."""

    def register(plant: Mutation) -> Mutation:
        name = plant.__name__.replace("_", "-")
        description = (plant.__doc__ or "").partition("\n")[0]
        _synod_mutants[name] = SynodMutant(name, description, source, acceptors, rounds, plant)
        return plant

    return register


def all_synod_mutants() -> list[SynodMutant]:
    """Every mistake, in the order of this file."""
    return list(_synod_mutants.values())


def find_synod_mutant(name: str) -> SynodMutant:
    """The mistake of that name. Raises BadArgument if there is none."""
    if name not in _synod_mutants:
        raise BadArgument(f"there is no mistake {name!r}; choose from: {', '.join(_synod_mutants)}")
    return _synod_mutants[name]


# --- acceptors ------------------------------------------------------------------------------------


@synod_mutant()
def promise_forgotten(patch: Patch) -> None:
    """An acceptor does not remember its promises."""
    patch.edit(
        Acceptor._prepare,
        "AcceptorState(ballot, state.accepted)",
        "AcceptorState(state.promised, state.accepted)",
    )


@synod_mutant()
def accepted_below_the_promise(patch: Patch) -> None:
    """An acceptor accepts every proposal, even below its promise."""
    patch.edit(Acceptor._accept, "proposal.ballot < state.promised", "False")


@synod_mutant(acceptors=2)
def promise_without_what_was_accepted(patch: Patch) -> None:
    """An acceptor's promise omits the value that it has accepted."""
    patch.edit(Acceptor._prepare, "Promise(ballot, state.accepted)", "Promise(ballot, None)")


@synod_mutant(acceptors=2)
def accepted_forgotten_with_a_promise(patch: Patch) -> None:
    """An acceptor forgets its accepted value when it makes a new promise."""
    patch.edit(
        Acceptor._prepare, "AcceptorState(ballot, state.accepted)", "AcceptorState(ballot, None)"
    )


@synod_mutant(source="Paxos Made Simple, section 2.5: stable storage before the response")
def promise_sent_before_it_is_on_disk(patch: Patch) -> None:
    """An acceptor sends a promise before it is on disk, and forgets it in a crash."""
    patch.edit(Acceptor._prepare, ", after=keep.number", "")


@synod_mutant(
    source="Paxos Made Simple, section 2.5: stable storage before the response", acceptors=2
)
def accepted_sent_before_it_is_on_disk(patch: Patch) -> None:
    """An acceptor reports that it has accepted a value before that is on disk."""
    patch.edit(Acceptor._accept, ", after=keep.number", "")


# --- proposers ------------------------------------------------------------------------------------


@synod_mutant(acceptors=2)
def own_value_though_one_was_accepted(patch: Patch) -> None:
    """A proposer proposes its own value even if the promises contain one."""
    patch.edit(
        Proposer._promised, "max(accepted).value if accepted else state.value", "state.value"
    )


@synod_mutant(rounds=(2, 1))
def value_of_the_lowest_ballot(patch: Patch) -> None:
    """Of several accepted values, a proposer takes that of the lowest ballot."""
    patch.edit(Proposer._promised, "max(accepted)", "min(accepted)")


@synod_mutant()
def one_promise_is_enough(patch: Patch) -> None:
    """A proposer sends its value before a quorum has promised."""
    patch.edit(
        Proposer._promised,
        "self._quorums.prepares({acceptor for acceptor, _ in promises})",
        "len(promises) >= 1",
    )


@synod_mutant()
def one_acceptance_is_enough(patch: Patch) -> None:
    """A proposer considers a value chosen once a single acceptor has accepted it."""
    patch.edit(Proposer._accepted, "self._quorums.chooses(accepted)", "len(accepted) >= 1")


@synod_mutant(acceptors=2, rounds=(2, 1))
def promises_of_another_ballot_counted(patch: Patch) -> None:
    """A proposer counts late promises for one of its earlier ballots."""
    patch.edit(Proposer._promised, "message.ballot != state.ballot or ", "")


@synod_mutant(acceptors=2, rounds=(2, 1))
def acceptances_of_another_proposal_counted(patch: Patch) -> None:
    """A proposer counts late acceptances of one of its earlier ballots."""
    patch.edit(Proposer._accepted, "proposal != state.proposal", "state.proposal is None")


@synod_mutant(source="Paxos Made Simple, section 2.5: no two proposals with the same number")
def one_ballot_for_two_proposers(patch: Patch) -> None:
    """Two proposers can use the same ballot, because it does not include the proposer's id."""
    patch.edit(Proposer._prepare, "self.id, self._nonce", "1, 1")


@synod_mutant(source="Flexible Paxos, section 3: quorums of the two phases intersect")
def quorums_that_do_not_meet(patch: Patch) -> None:
    """A single acceptor is a quorum of phase 1, while phase 2 needs a majority."""
    patch.attribute(Flexible, "prepares", lambda self, granted: len(granted) >= 1)
