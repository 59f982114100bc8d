"""Quorums: the arithmetic of majorities and joint majorities, and quorum systems as values.

A joint quorum (Raft dissertation, section 4.3) needs a majority of each half. An empty half
requires nothing, so a simple configuration is a joint one with an empty second half. Raft calls the
functions, on every acknowledgement. Paxos uses a `QuorumSystem`; a `Joint` system of majorities
gives the same results as the functions.

Safety requires one thing of a quorum system: every quorum of phase 1, which learns what may have
been chosen, intersects every quorum of phase 2, which chooses (Howard, Malkhi and Spiegelman,
"Flexible Paxos", 2016). Two quorums of the same phase need not intersect.
"""

from collections.abc import Collection, Iterable, Mapping
from itertools import combinations
from typing import Protocol

from raycons.errors import BadArgument
from raycons.util.numeric import whole_number

ReplicaId = int
AcceptorId = ReplicaId  # its name in Paxos
Index = int

# --- arithmetic -----------------------------------------------------------------------------------


def majority(size: int) -> int:
    """The smallest majority of `size` voters.

    >>> [majority(n) for n in (1, 2, 3, 4, 5)]
    [1, 2, 2, 3, 3]
    """
    return size // 2 + 1


def has_quorum(halves: Iterable[Collection[ReplicaId]], granted: Collection[ReplicaId]) -> bool:
    """Whether `granted` contains a majority of every non-empty half.

    >>> has_quorum([{1, 2, 3}], {1, 3})
    True
    >>> has_quorum([{1, 2, 3}, {3, 4, 5}], {1, 2, 3})
    False
    """
    for half in halves:
        if half and sum([voter in granted for voter in half]) < majority(len(half)):
            return False
    return True


def can_still_win(halves: Iterable[Collection[ReplicaId]], refused: Collection[ReplicaId]) -> bool:
    """Whether the voters that have not refused can still form a quorum.

    >>> can_still_win([{1, 2, 3}], {2})
    True
    >>> can_still_win([{1, 2, 3}], {2, 3})
    False
    """
    for half in halves:
        if half and sum([voter not in refused for voter in half]) < majority(len(half)):
            return False
    return True


def committed_index(
    halves: Iterable[Collection[ReplicaId]], durable: Mapping[ReplicaId, Index]
) -> Index:
    """The highest index that a quorum has on disk; 0 if there is none.

    >>> committed_index([{1, 2, 3}], {1: 12, 2: 5, 3: 9})
    9
    >>> committed_index([{1, 2, 3}, {4}], {1: 12, 2: 5, 3: 9})
    0
    """
    lowest: Index | None = None
    for half in halves:
        if half:
            held = [durable.get(voter, 0) for voter in half]
            held.sort()
            index = held[-majority(len(held))]
            if lowest is None or index < lowest:
                lowest = index
    return lowest or 0


def quorum_time(halves: Iterable[Collection[ReplicaId]], until: Mapping[ReplicaId, float]) -> float:
    """The latest time up to which a whole quorum keeps its promises; 0.0 if there is none.

    `until` has the time at which each voter's promise ends.

    >>> quorum_time([{1, 2, 3}], {1: 9.0, 2: 4.0})
    4.0
    """
    earliest: float | None = None
    for half in halves:
        if half:
            times = sorted((until.get(voter, 0.0) for voter in half), reverse=True)
            time = times[majority(len(half)) - 1]
            earliest = time if earliest is None else min(earliest, time)
    return earliest or 0.0


# --- systems --------------------------------------------------------------------------------------


class QuorumSystem(Protocol):
    """Defines which sets of acceptors are quorums."""

    acceptors: frozenset[AcceptorId]

    def prepares(self, granted: Collection[AcceptorId]) -> bool:
        """Whether these promises reveal everything that may have been chosen (phase 1)."""

    def chooses(self, accepted: Collection[AcceptorId]) -> bool:
        """Whether a value that these acceptors accepted is chosen (phase 2)."""


class _Value:
    """Systems with the same quorums of the same acceptors are equal."""

    acceptors: frozenset[AcceptorId]

    def __eq__(self, other: object) -> bool:
        return type(self) is type(other) and vars(self) == vars(other)

    def __hash__(self) -> int:
        return hash((type(self), self.acceptors))

    def __repr__(self) -> str:
        parts = (f"{name}={value}" for name, value in vars(self).items() if name[0] != "_")
        return f"{type(self).__name__}({', '.join(parts)})"


class Flexible(_Value):
    """Any `prepare` acceptors form a phase 1 quorum, and any `accept` acceptors a phase 2 quorum.

    `acceptors` is their ids, or their number if the ids count from 1.

    >>> system = Flexible(5, prepare=4, accept=2)
    >>> system.prepares({1, 2, 3}), system.chooses({4, 5})
    (False, True)
    >>> Flexible(5, prepare=3, accept=2)  # doctest: +NORMALIZE_WHITESPACE
    Traceback (most recent call last):
    raycons.errors.BadArgument: prepare=3 and accept=2 of 5 acceptors: {1, 2, 3} and {4, 5} do not
    intersect, so two values could be chosen; their sum must exceed 5
    """

    def __init__(self, acceptors: int | Iterable[AcceptorId], *, prepare: int, accept: int) -> None:
        """Raises BadArgument if the quorums are impossible, or not guaranteed to intersect."""
        self.acceptors = _known(acceptors)
        prepare, accept = _whole("prepare", prepare), _whole("accept", accept)
        size, ids = len(self.acceptors), sorted(self.acceptors)
        what = f"prepare={prepare} and accept={accept} of {size} acceptors"
        if not (1 <= prepare <= size and 1 <= accept <= size):
            raise BadArgument(f"{what}: each must be from 1 to {size}")
        if prepare + accept <= size:
            first, second = set(ids[:prepare]), set(ids[size - accept :])
            raise BadArgument(
                f"{what}: {first} and {second} do not intersect, so two values could be chosen; "
                f"their sum must exceed {size}"
            )
        self.prepare = prepare
        self.accept = accept

    def prepares(self, granted: Collection[AcceptorId]) -> bool:
        """Whether enough acceptors have promised."""
        return len(self.acceptors.intersection(granted)) >= self.prepare

    def chooses(self, accepted: Collection[AcceptorId]) -> bool:
        """Whether enough acceptors have accepted."""
        return len(self.acceptors.intersection(accepted)) >= self.accept


class Majority(Flexible):
    """More than half, for both phases ("Paxos Made Simple", section 2.1).

    >>> Majority({1, 2, 3}).chooses({1, 3})
    True
    """

    def __init__(self, acceptors: int | Iterable[AcceptorId]) -> None:
        """Raises BadArgument if there are no acceptors."""
        known = _known(acceptors)
        super().__init__(known, prepare=majority(len(known)), accept=majority(len(known)))


class Grid(_Value):
    """A whole row for phase 1, a whole column for phase 2: they intersect (Flexible Paxos, section
    5).

    >>> grid = Grid([[1, 2, 3], [4, 5, 6]])
    >>> grid.prepares({4, 5, 6}), grid.prepares({1, 2, 4}), grid.chooses({2, 5})
    (True, False, True)
    """

    def __init__(self, rows: Iterable[Iterable[AcceptorId]]) -> None:
        """Raises BadArgument if the rows differ in length, or an acceptor occurs twice."""
        tables = [[_whole("an acceptor", id) for id in row] for row in rows]
        self.rows = [frozenset(row) for row in tables]
        self.acceptors = _known(id for row in tables for id in row)
        lengths = {len(row) for row in tables}
        if len(lengths) != 1 or len(self.acceptors) != sum(map(len, tables)):
            raise BadArgument(
                f"grid {tables}: expected rows of equal length in which each acceptor appears once"
            )
        self.columns = [frozenset(column) for column in zip(*tables, strict=True)]

    def prepares(self, granted: Collection[AcceptorId]) -> bool:
        """Whether a whole row has promised."""
        return any(row.issubset(granted) for row in self.rows)

    def chooses(self, accepted: Collection[AcceptorId]) -> bool:
        """Whether a whole column has accepted."""
        return any(column.issubset(accepted) for column in self.columns)


class Weighted(_Value):
    """More than half of the total weight, for both phases (Gifford, 1979).

    >>> system = Weighted({1: 3, 2: 1, 3: 1})
    >>> system.chooses({1}), system.chooses({2, 3})
    (True, False)
    """

    def __init__(self, weights: Mapping[AcceptorId, int]) -> None:
        """Raises BadArgument for a negative weight, or if all weights are 0."""
        if not hasattr(weights, "items"):
            raise BadArgument(f"weights={weights!r}: expected a dictionary such as {{1: 2, 2: 1}}")
        self.weights = weights = {
            _whole("an acceptor", id): _whole("a weight", weight) for id, weight in weights.items()
        }
        self.acceptors = _known(id for id, weight in weights.items() if weight)
        if min(weights.values()) < 0:
            raise BadArgument(f"weights {self.weights}: weights must not be negative")
        self._enough = majority(sum(weights.values()))

    def prepares(self, granted: Collection[AcceptorId]) -> bool:
        """Whether those that have promised have more than half of the weight."""
        return sum(self.weights.get(id, 0) for id in set(granted)) >= self._enough

    def chooses(self, accepted: Collection[AcceptorId]) -> bool:
        """Whether those that have accepted have more than half of the weight."""
        return self.prepares(accepted)


class Joint(_Value):
    """A quorum of each of several systems, for both phases (Raft paper, section 6).

    >>> Joint([Majority({1, 2, 3}), Majority({3, 4, 5})]).chooses({1, 3, 4})
    True
    """

    def __init__(self, halves: Iterable[QuorumSystem]) -> None:
        """Raises BadArgument without any system."""
        self.halves = tuple(halves)
        self.acceptors = _known(id for half in self.halves for id in half.acceptors)

    def prepares(self, granted: Collection[AcceptorId]) -> bool:
        return all(half.prepares(granted) for half in self.halves)

    def chooses(self, accepted: Collection[AcceptorId]) -> bool:
        return all(half.chooses(accepted) for half in self.halves)


def chosen_index(system: QuorumSystem, durable: Mapping[AcceptorId, Index]) -> Index:
    """The highest index that a quorum of phase 2 has on disk; 0 if there is none.

    >>> grid = Grid([[1, 2], [3, 4]])
    >>> chosen_index(grid, {1: 12, 2: 11, 3: 5, 4: 9}), chosen_index(grid, {1: 12, 2: 11})
    (9, 0)
    """
    holders: set[AcceptorId] = set()
    for id in sorted(durable, key=durable.__getitem__, reverse=True):
        holders.add(id)
        if system.chooses(holders):
            return durable[id]
    return 0


def disjoint(system: QuorumSystem) -> tuple[set[AcceptorId], set[AcceptorId]] | None:
    """A quorum of phase 1 and one of phase 2 that do not intersect; None if all of them intersect.

    Use it to check a quorum system of your own. It tries every set of acceptors, so its time is
    exponential in their number.

    >>> disjoint(Grid([[1, 2], [3, 4]])) is None
    True
    """
    everyone = sorted(system.acceptors)
    for size in range(len(everyone) + 1):
        for chosen in map(set, combinations(everyone, size)):
            rest = set(everyone) - chosen
            if system.prepares(chosen) and system.chooses(rest):
                return chosen, rest
    return None


def _known(acceptors: int | Iterable[AcceptorId]) -> frozenset[AcceptorId]:
    if not isinstance(acceptors, Iterable):
        acceptors = range(1, _whole("the number of acceptors", acceptors) + 1)
    known = frozenset(_whole("an acceptor", id) for id in acceptors)
    if not known:
        raise BadArgument("a quorum system needs at least one acceptor")
    return known


def _whole(what: str, value: object) -> int:
    number = whole_number(value)
    if number is None:
        raise BadArgument(f"{what} is {value!r}: expected a whole number")
    return number
