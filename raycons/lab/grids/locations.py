"""The argument `locations` of a grid: the members next to which the clients are."""

import math
from collections.abc import Iterable, Mapping

from raycons.errors import BadArgument
from raycons.lab.experiments.spec import member_name
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.util.formatting import brief
from raycons.util.numeric import whole_number

ALL = "all"

Locations = str | tuple[int | str, ...]  # `ALL`, or members; empty: the clients have no place


def parse_locations(given: object) -> Locations:
    """The argument in any of its spellings. Raises BadArgument.

    >>> parse_locations("all"), parse_locations("tokyo"), parse_locations([1, "m2"])
    ('all', ('tokyo',), (1, 'm2'))
    """
    if given is None or (isinstance(given, str) and given in (ALL, "none")):
        return ALL if given == ALL else ()
    listed = given if isinstance(given, Iterable) and not isinstance(given, str) else [given]
    members = [str(each) if isinstance(each, str) else whole_number(each) for each in listed]
    if not members or None in members:
        raise BadArgument(
            f'locations={brief(given)}: expected "all", or one list of members, each by its number'
            " from 1 or its label in rtt_ms. It is not an axis"
        )
    return tuple(each for each in members if each is not None)


def located_members(locations: Locations, size: int, labels: Mapping[int, str]) -> tuple[int, ...]:
    """The ids of these members in a cluster, in order and each once. Raises BadArgument.

    >>> located_members(("tokyo", 1), 3, {1: "ohio", 2: "paris", 3: "tokyo"})
    (1, 3)
    """
    ids = {member_label(id): id for id in range(1, size + 1)}
    if locations == ALL:
        return tuple(ids.values())
    for each in locations:
        if member_name(each, labels) not in ids:
            choices = ", ".join(repr(labels.get(id, id)) for id in ids.values())
            raise BadArgument(f'locations has {each!r}: expected "all", or some of {choices}')
    return tuple(sorted({ids[member_name(each, labels)] for each in locations}))


def connections_for(places: int, clients: int, wanted: int | None) -> int | None:
    """Round up the connections, so that all places have as many. None is one per client.

    Raises BadArgument if a place would have no client.

    >>> connections_for(5, clients=64, wanted=1), connections_for(5, clients=64, wanted=7)
    (5, 10)
    """
    if clients < places:
        raise BadArgument(f"each of the {places} locations needs a client: raise clients={clients}")
    return wanted and places * math.ceil(wanted / places)
