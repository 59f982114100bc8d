"""Shapes: quorum systems in the form in which the log stores them.

A shape outlives its voters. Ids are never reused, so a replacement takes the place of the lost
voter, and all quorums keep their form. When a voter is added or removed, the shape changes so that
quorums of phase 1 and phase 2 still intersect. If there is no such shape, the result is None.
"""

from collections.abc import Collection

import msgspec

from raycons.consensus.quorum import (
    Flexible,
    Grid,
    Majority,
    QuorumSystem,
    ReplicaId,
    Weighted,
)
from raycons.errors import BadArgument


class Majorities(msgspec.Struct, frozen=True, array_like=True, tag="majority"):
    """More than half of the voters, however many there are. All shapes have these methods."""

    def system(self, voters: Collection[ReplicaId]) -> QuorumSystem:
        """The quorums of these voters."""
        return Majority(voters)

    def replacing(self, old: ReplicaId, new: ReplicaId) -> Shape:
        """The shape with `new` in place of `old`."""
        return self

    def adding(self, id: ReplicaId) -> Shape | None:
        """The shape with one more voter."""
        return self

    def removing(self, id: ReplicaId, left: int) -> Shape | None:
        """The shape without this voter; `left` voters remain."""
        return self

    def __str__(self) -> str:
        return "majority"


class Sizes(msgspec.Struct, frozen=True, array_like=True, tag="sizes"):
    """Any `prepare` voters are a quorum of phase 1, any `accept` voters one of phase 2.

    When voters are added or removed, the quorums of phase 1 change in size, so that the frequent
    phase 2 needs no more voters than before.

    >>> four = Sizes(prepare=3, accept=2)
    >>> str(four.adding(5)), str(four.removing(4, left=3)), str(Sizes(1, 4).removing(4, left=3))
    ('prepare=4,accept=2', 'prepare=2,accept=2', 'prepare=1,accept=3')
    """

    prepare: int
    accept: int

    def system(self, voters: Collection[ReplicaId]) -> QuorumSystem:
        return Flexible(voters, prepare=self.prepare, accept=self.accept)

    def replacing(self, old: ReplicaId, new: ReplicaId) -> Shape:
        return self

    def adding(self, id: ReplicaId) -> Shape | None:
        return Sizes(self.prepare + 1, self.accept)

    def removing(self, id: ReplicaId, left: int) -> Shape | None:
        return Sizes(max(1, self.prepare - 1), min(self.accept, left))

    def __str__(self) -> str:
        return f"prepare={self.prepare},accept={self.accept}"


class Rows(msgspec.Struct, frozen=True, array_like=True, tag="rows"):
    """A whole row for phase 1, a whole column for phase 2; each voter has a fixed place.

    >>> grid = Rows(((1, 2), (3, 4)))
    >>> str(grid.replacing(2, 5)), grid.adding(5), grid.removing(4, left=3)
    ('grid 1 5 / 3 4', None, None)
    """

    rows: tuple[tuple[ReplicaId, ...], ...]

    def system(self, voters: Collection[ReplicaId]) -> QuorumSystem:
        return Grid(self.rows)

    def replacing(self, old: ReplicaId, new: ReplicaId) -> Shape:
        return Rows(tuple(tuple(new if id == old else id for id in row) for row in self.rows))

    def adding(self, id: ReplicaId) -> Shape | None:
        """None: a grid has no place for another voter."""
        return None

    def removing(self, id: ReplicaId, left: int) -> Shape | None:
        """None: a grid cannot have an empty place."""
        return None

    def __str__(self) -> str:
        return "grid " + " / ".join(" ".join(map(str, row)) for row in self.rows)


class Weights(msgspec.Struct, frozen=True, array_like=True, tag="weights"):
    """More than half of all weight, for both phases. An added voter has weight 1.

    >>> str(Weights(((1, 3), (2, 1), (3, 1))).replacing(1, 4).adding(5).removing(2, left=3))
    'weights 4:3 3:1 5:1'
    """

    weights: tuple[tuple[ReplicaId, int], ...]

    def system(self, voters: Collection[ReplicaId]) -> QuorumSystem:
        return Weighted(dict(self.weights))

    def replacing(self, old: ReplicaId, new: ReplicaId) -> Shape:
        return Weights(tuple((new if id == old else id, weight) for id, weight in self.weights))

    def adding(self, id: ReplicaId) -> Shape | None:
        return Weights((*self.weights, (id, 1)))

    def removing(self, id: ReplicaId, left: int) -> Shape | None:
        return Weights(tuple(pair for pair in self.weights if pair[0] != id))

    def __str__(self) -> str:
        return "weights " + " ".join(f"{id}:{weight}" for id, weight in self.weights)


Shape = Majorities | Sizes | Rows | Weights


def renumbered(shape: Shape, voters: Collection[ReplicaId]) -> Shape:
    """The same quorums for these voters, which take the places in the order of their ids.

    Settings number the voters from 1. With separate roles, the acceptors have higher ids.

    >>> str(renumbered(Rows(((1, 3), (2, 4))), {5, 6, 7, 8}))
    'grid 5 7 / 6 8'
    >>> str(renumbered(Weights(((1, 3), (2, 1))), {5, 6})), str(renumbered(Sizes(2, 1), {5, 6}))
    ('weights 5:3 6:1', 'prepare=2,accept=1')
    """
    if isinstance(shape, Majorities | Sizes):
        return shape
    new = dict(zip(sorted(shape.system(voters).acceptors), sorted(voters), strict=True))
    if isinstance(shape, Rows):
        return Rows(tuple(tuple(new[id] for id in row) for row in shape.rows))
    return Weights(tuple((new[id], weight) for id, weight in shape.weights if weight))


def shape_of(system: QuorumSystem) -> Shape:
    """The shape of a quorum system, for the log.

    Raises BadArgument for a user-defined system, which members could not read back.
    """
    if type(system) is Majority:
        return Majorities()
    if type(system) is Flexible:
        return Sizes(system.prepare, system.accept)
    if type(system) is Grid:
        columns = system.columns
        return Rows(tuple(tuple(id for at in columns for id in at & row) for row in system.rows))
    if type(system) is Weighted:
        return Weights(tuple(sorted(system.weights.items())))
    raise BadArgument(f"quorums={system!r}: expected Majority, Flexible, Grid or Weighted")
