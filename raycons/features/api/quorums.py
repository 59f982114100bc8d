"""The argument `quorums`: its form as text, and the number of members that it implies."""

import re

from msgspec.structs import replace

from raycons.config import Roles
from raycons.consensus.quorum import Flexible, Grid, Majority, QuorumSystem, Weighted
from raycons.errors import BadArgument

FORMS = "majority; prepare=3,accept=2; grid=2x3 (rows x columns); weights=3,1,1"
SYNTAX = re.compile(
    r"majority"
    r"|prepare=(?P<prepare>\d+),accept=(?P<accept>\d+)"
    r"|grid=(?P<rows>\d+)x(?P<columns>\d+)"
    r"|weights=(?P<weights>\d+(?:,\d+)*)"
)
DEFAULT_REPLICAS = 3  # replicas of a new cluster


def parse_quorums(text: str, replicas: int | None, roles: Roles | None = None) -> QuorumSystem:
    """The quorum system of `text` for these replicas, or acceptors; by default as many as it needs.

    Raises BadArgument for an unknown form or an unsafe system.

    >>> parse_quorums("prepare=3,accept=2", 4) == Flexible(range(1, 5), prepare=3, accept=2)
    True
    >>> parse_quorums("grid=2x3", 6) == Grid([[1, 2, 3], [4, 5, 6]])
    True
    >>> parse_quorums("prepare=4,accept=2", None) == Flexible(range(1, 6), prepare=4, accept=2)
    True
    """
    parts = SYNTAX.fullmatch(text)
    if parts is None:
        raise BadArgument(f"quorums={text!r}: expected one of: {FORMS}")
    if parts["rows"]:
        rows, columns = int(parts["rows"]), int(parts["columns"])
        return Grid([range(1 + row * columns, 1 + (row + 1) * columns) for row in range(rows)])
    if parts["weights"]:
        return Weighted(dict(enumerate(map(int, parts["weights"].split(",")), 1)))
    voters = replicas
    if roles is not None:
        voters = None if roles.acceptors == Roles().acceptors else roles.acceptors
    if not parts["prepare"]:
        return Majority(voters or DEFAULT_REPLICAS)
    prepare, accept = int(parts["prepare"]), int(parts["accept"])
    if voters is None and max(prepare, accept) > DEFAULT_REPLICAS:
        voters = prepare + accept - 1  # the largest number for which such quorums always intersect
    return Flexible(voters or DEFAULT_REPLICAS, prepare=prepare, accept=accept)


def fit_members(
    quorums: QuorumSystem, replicas: int | None, roles: Roles | None
) -> tuple[int | None, Roles | None]:
    """Let `quorums` set the number of replicas, or of acceptors, unless the caller chose one.

    The default number counts as not given, so that an existing cluster keeps its own.

    >>> five = Flexible(5, prepare=4, accept=2)
    >>> fit_members(five, None, None), fit_members(five, None, Roles())[1].acceptors
    ((5, None), 5)
    """
    size = len(quorums.acceptors)
    if size == DEFAULT_REPLICAS or quorums.acceptors != frozenset(range(1, size + 1)):
        return replicas, roles
    if isinstance(roles, Roles) and roles.acceptors == Roles().acceptors:
        fits_any = type(quorums) is Majority
        return replicas, roles if fits_any else replace(roles, acceptors=size)
    return size if replicas is None and roles is None else replicas, roles
