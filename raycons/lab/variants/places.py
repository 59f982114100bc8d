"""The places of members and clients. A place is a row in the table of round trips.

A client has the links of its home: the first member in its place. A place without a member has an
id of its own, from `REMOTE` on, so that its links look like those of a member.
"""

import math
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import cycle, permutations
from typing import Any, NamedTuple

from raycons.consensus.quorum import ReplicaId
from raycons.errors import BadArgument
from raycons.lab.variants.links import Link, Table, matching_labels, one_way_delays, table_labels
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.util.formatting import brief
from raycons.util.grouping import group_by
from raycons.util.numeric import real_number, whole_number

ALL = "all"
REMOTE = 1_000_000

Locations = str | Sequence[tuple[int | str, float]]  # `ALL`, or places with their weights


class Places(NamedTuple):
    """The places of one cluster."""

    size: int  # the number of members
    homes: tuple[ReplicaId, ...]  # of each row of the table
    labels: dict[ReplicaId, str]  # of members and homes, if the table has any
    delays_s: dict[Link, float]  # between a member, and another member or home

    def name(self, id: ReplicaId) -> str:
        """The place of a member or a home."""
        return self.labels.get(id, member_label(id))

    def find(self, given: object) -> list[ReplicaId]:
        """The member with this number or name, or else the members or the home with this label."""
        number = whole_number(given)
        ids = [id for id in range(1, self.size + 1) if id == number or member_label(id) == given]
        return ids or matching_labels(given, self.labels)

    def home(self, argument: str, given: object) -> ReplicaId:
        """The home of a place, or of a member's place. Raises BadArgument."""
        if not (ids := self.find(given)):
            choices = dict.fromkeys(repr(self.labels.get(id, id)) for id in self.homes)
            raise BadArgument(f"{argument} has {given!r}: expected some of {', '.join(choices)}")
        return ids[0] if ids[0] in self.homes else self.find(self.name(ids[0]))[0]

    def leader(self, given: object, candidates: Sequence[ReplicaId]) -> ReplicaId:
        """The first of these members that `given` refers to. Raises BadArgument."""
        if not candidates:
            raise BadArgument("CASPaxos has no leader, so it needs leader=None")
        for id in self.find(given):
            if id in candidates:
                return id
        choices = ", ".join(dict.fromkeys(repr(self.labels.get(id, id)) for id in candidates))
        raise BadArgument(f"leader={given!r}: expected a member that can lead, one of {choices}")

    def weights(self, locations: Locations) -> dict[ReplicaId, float]:
        """The weight of each home that has clients, in the table's order. Raises BadArgument."""
        if isinstance(locations, str):
            return dict.fromkeys(self.homes, 1.0)
        found: dict[ReplicaId, float] = defaultdict(float)
        for place, weight in locations:
            found[self.home("locations", place)] += weight
        return {home: found[home] for home in self.homes if found[home]}


def place_members(rtt_ms: Any, size: int, members: Sequence[str] | None) -> Places:
    """Put the members in these places, or one in each. Raises BadArgument.

    >>> place_members({"a": {"b": 20, "c": 40}, "b": {"c": 60}}, 2, ["C", "a"]).labels
    {1: 'c', 2: 'a', 1000002: 'b'}
    """
    if members is None:
        delays_s = one_way_delays(rtt_ms, size)
        return Places(size, tuple(range(1, size + 1)), table_labels(rtt_ms), delays_s)
    if len(members) != size:
        raise BadArgument(f"members={brief(members)}: expected a place for each of {size} members")
    if not (labels := table_labels(rtt_ms)):
        raise BadArgument("members= names places, so rtt_ms must be a table with their labels")
    table, rows = Table.read(rtt_ms), {}
    for id, place in enumerate(members, 1):
        if not (matches := matching_labels(place, labels)):
            choices = ", ".join(map(repr, labels.values()))
            raise BadArgument(f"members has {place!r}: expected places of rtt_ms: {choices}")
        rows[id] = matches[0]
    first = {row: id for id, row in reversed(rows.items())}
    homes = {first.get(row, REMOTE + row): row for row in range(1, len(table) + 1)}
    rows |= homes
    delays_s = {
        (a, b): ms / 2e3
        for a, b in permutations(rows, 2)
        if min(a, b) < REMOTE and (ms := table.rows[rows[a] - 1][rows[b] - 1])
    }
    names = {id: labels.get(row, member_label(row)) for id, row in rows.items()}
    return Places(size, tuple(homes), names, delays_s)


def nearest_member(home: ReplicaId, delays_s: Mapping[Link, float]) -> ReplicaId:
    """The member that a client with this home prefers; 0: any."""
    if home < REMOTE:
        return home
    members = {id for link in delays_s for id in link if id < REMOTE}
    return min(sorted(members), key=lambda id: delays_s.get((home, id), 0.0), default=1)


def parse_members(given: object) -> tuple[str, ...]:
    """The argument `members`. Raises BadArgument."""
    listed = [*given] if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    if isinstance(given, Mapping) or not listed or not all(isinstance(it, str) for it in listed):
        raise BadArgument(
            f"members={brief(given)}: expected the place of each member, by its label in rtt_ms,"
            ' such as ["ohio", "ohio", "paris"]'
        )
    return tuple(map(str, listed))


def parse_locations(given: Any) -> Locations:
    """The argument `locations` in any of its spellings; empty for None. Raises BadArgument.

    >>> parse_locations("all"), parse_locations([1, "m2"]), parse_locations({"tokyo": 5})
    ('all', [(1, 1.0), ('m2', 1.0)], [('tokyo', 5.0)])
    """
    if given is None or (isinstance(given, str) and given in (ALL, "none")):
        return ALL if given == ALL else []
    listed = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    is_series = hasattr(given, "index") and hasattr(given, "items")
    has_weights = isinstance(given, Mapping) or (is_series and given.index.dtype.kind not in "iu")
    pairs: list[Any] = [
        (str(place) if isinstance(place, str) else whole_number(place), real_number(weight))
        for place, weight in (given.items() if has_weights else ((it, 1.0) for it in listed))
    ]
    is_valid = all(None not in pair and 0 <= pair[1] < math.inf for pair in pairs)
    if not is_valid or not any(weight for _, weight in pairs):
        raise BadArgument(
            f'locations={brief(given)}: expected "all", one list of places, or a dictionary of'
            " places and positive weights. A place is a label in rtt_ms, or a member's number from"
            " 1. It is not an axis"
        )
    return pairs


def take_turns(weights: Sequence[float], count: int) -> list[int]:
    """Assign `count` clients to locations with these weights; returns the index of each one's.

    Each location first gets one. Further ones follow the Sainte-Lague method.

    >>> take_turns([1, 1, 1], 5), take_turns([3, 1], 8)
    ([0, 1, 2, 0, 1], [0, 1, 0, 0, 0, 0, 1, 0])
    """
    turns, counts = [*range(min(len(weights), count))], [1] * len(weights)
    while len(turns) < count:
        turns.append(max(range(len(weights)), key=lambda n: weights[n] / (counts[n] + 0.5)))
        counts[turns[-1]] += 1
    return turns


def share_connections(homes: Sequence[Hashable], count: int) -> list[int]:
    """The connection of each client. Raises BadArgument if a home would have none.

    The first clients open one each. The others take those of their home in turn.

    >>> share_connections("abaaab", 3)
    [0, 1, 2, 0, 2, 1]
    """
    opened = group_by(range(len(homes))[:count], homes.__getitem__)
    if not opened.keys() >= {*homes}:
        raise BadArgument(
            f"connections={count}: clients take the connections in turn, and those in different "
            "locations cannot share one"
        )
    turns: dict[Hashable, Iterator[int]] = {home: cycle(it) for home, it in opened.items()}
    return [next(turns[home]) for home in homes]


def connections_for(places: int, clients: int, wanted: int | None) -> int | None:
    """Round up the connections to a multiple of the places. None is one per client.

    Raises BadArgument if a place would have no client.

    >>> connections_for(5, clients=64, wanted=1), connections_for(5, clients=64, wanted=7)
    (5, 10)
    """
    if clients < places:
        raise BadArgument(f"each of the {places} locations needs a client: raise clients={clients}")
    return wanted and places * math.ceil(wanted / places)
