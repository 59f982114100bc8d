"""All mutants by name."""

import importlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from raycons.errors import BadArgument
from raycons.selftest.mutants.patch import Patch
from raycons.selftest.mutants.scenarios import ScenarioModifier, as_drawn

GROUPS = (
    "elections",
    "replication",
    "commit",
    "reads",
    "levels",
    "leases",
    "membership",
    "snapshots",
    "sessions",
    "storage",
    "identity",
    "coordination",
    "multipaxos",
    "registers",
    "transactions",
    "archive",
    "objects",
    "stored_time",
)
# The duties whose mutants are not planted into Raft.
PROTOCOL_OF = {
    "multipaxos": "multipaxos",
    "registers": "caspaxos",
    "transactions": "transactions",
    "archive": "archive",
    "objects": "state-machine",
    "stored_time": "state-machine",
}

Mutation = Callable[[Patch], None]


class Mutant(NamedTuple):
    """One bug that can be planted."""

    name: str
    duty: str
    description: str  # one line
    source: str  # a system that had the bug, a text that warns of it, or the broken rule
    world: ScenarioModifier  # changes a drawn scenario so that the bug has an effect
    plant: Mutation

    @property
    def protocol(self) -> str:
        """The protocol that the bug is planted into."""
        return PROTOCOL_OF.get(self.duty, "raft")

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Plant the bug into the shipped code of this process, until the context ends."""
        with Patch() as patch:
            self.plant(patch)
            yield


_mutants: dict[str, Mutant] = {}


def mutant(source: str = "", world: ScenarioModifier = as_drawn) -> Callable[[Mutation], Mutation]:
    """Register the decorated function, whose docstring describes the bug, under its name."""

    def register(plant: Mutation) -> Mutation:
        name = plant.__name__.replace("_", "-")
        duty = plant.__module__.rpartition(".")[2]
        description = (plant.__doc__ or "").partition("\n")[0]
        assert name not in _mutants and description, name
        _mutants[name] = Mutant(name, duty, description, source, world, plant)
        return plant

    return register


def all_mutants() -> list[Mutant]:
    """All mutants, in the order of their duties and files."""
    for duty in GROUPS:
        importlib.import_module(f"raycons.selftest.mutants.{duty}")
    return list(_mutants.values())


def find(name: str) -> Mutant:
    """The mutant of that name. Raises BadArgument if there is none."""
    known = {mutant.name: mutant for mutant in all_mutants()}
    if name not in known:
        raise BadArgument(f"there is no mutant {name!r}; choose from: {', '.join(known)}")
    return known[name]


def choose(names: Sequence[str]) -> list[Mutant]:
    """The mutants with these names; a duty's name selects all of its mutants, no name all."""
    if not names:
        return all_mutants()
    chosen: list[Mutant] = []
    for name in names:
        if name in GROUPS:
            chosen += [mutant for mutant in all_mutants() if mutant.duty == name]
        else:
            chosen.append(find(name))
    return list(dict.fromkeys(chosen))
