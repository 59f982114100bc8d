"""Chooses the one point of a grid that all cards describe."""

import math
from collections.abc import Mapping, Sequence

from raycons.lab.bench.suite.records import Case
from raycons.lab.report.analysis.searches import THROUGHPUT
from raycons.lab.report.content.capacity import Curve
from raycons.lab.report.elements.formatting import IMPLIED, ROLES, Value, roles_text
from raycons.lab.report.first_screen.operating_points import BOUND

GridPoint = Mapping[str, Value | None]  # None: the parameter is not set


def at_common_point(groups: Sequence[Sequence[Curve]]) -> tuple[GridPoint, list[Curve]]:
    """The point, and for each card the one of its curves that is nearest to it.

    Of the points that the most protocols were measured at, a simulation takes the first one. On
    Ray, it is the one where they are fastest, by the geometric mean of their peaks.
    """
    anchors = [curve for group in groups for curve in group]
    return max((_around(anchor, groups) for anchor in anchors), key=_rank, default=({}, []))


def distance(case: Case, point: GridPoint) -> int:
    """The number of parameters in which a case differs from a point, of those that both have."""
    own = _coordinates(case, point)
    return sum(own[name] != point[name] for name in own.keys() & point.keys())


def _around(anchor: Curve, groups: Sequence[Sequence[Curve]]) -> tuple[GridPoint, list[Curve]]:
    names = dict.fromkeys(name for group in groups for it in group for name in it.case.parameters)
    point, chosen = _coordinates(anchor.case, names), []
    for group in groups:
        chosen.append(min(group, key=lambda curve: distance(curve.case, point)))
        point = _coordinates(chosen[-1].case, names) | point  # adds the axes that others lack
    return point, chosen


def _coordinates(case: Case, names: GridPoint) -> dict[str, Value | None]:
    ignored = {*IMPLIED, BOUND, "fault", *case.inapplicable}
    has_roles = bool(roles_text(case.parameters))
    # Among separate roles, replicas are not the size of the cluster.
    ignored |= {name for name in ROLES if has_roles or name != "replicas"}
    own = {name: case.parameters.get(name) for name in names if name not in ignored}
    return own | ({"roles": roles_text(case.parameters)} if has_roles else {})


def _rank(candidate: tuple[GridPoint, Sequence[Curve]]) -> tuple[int, int, float]:
    point, curves = candidate
    peaks = [curve.peak for curve in curves if not curve.case.is_simulated]
    return (
        -sum(distance(curve.case, point) for curve in curves),
        sum(peak.is_sustained for peak in peaks),
        sum(math.log1p(peak.figures[THROUGHPUT]) for peak in peaks),
    )
