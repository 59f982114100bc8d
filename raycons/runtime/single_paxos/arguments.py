"""Checks the arguments of `raycons.synod`."""

import math
import os
import warnings
from typing import Any

import msgspec

from raycons.arguments import check_int, check_number, check_seconds
from raycons.consensus.quorum import (
    Flexible,
    Grid,
    Majority,
    QuorumSystem,
    Weighted,
    disjoint,
)
from raycons.errors import BadArgument
from raycons.runtime.store.host import absolute_root
from raycons.util.numeric import real_number

MAX_ROLES = 64  # of each kind
MAX_SEARCHED = 16  # the most acceptors for which all quorums can be checked
BUILT_IN_QUORUMS = (Flexible, Grid, Majority, Weighted)  # these check themselves


class SynodSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of a synod."""

    acceptors: int
    proposers: int
    learners: int
    quorums: Any  # a QuorumSystem
    path: str | None  # the root directory for data; None: each host's default
    loss: float  # the share of messages to lose
    delay_s: tuple[float, float]  # the range of the delay of each message


def settings_of_synod(
    *,
    acceptors: int,
    proposers: int,
    learners: int,
    quorums: QuorumSystem | None,
    path: str | os.PathLike[str] | None,
    loss: float,
    delay: tuple[float, float],
) -> SynodSettings:
    """The settings from the arguments; raises BadArgument with the name of an invalid one."""
    acceptors = check_int("acceptors", acceptors, 1, MAX_ROLES)
    proposers = check_int("proposers", proposers, 1, MAX_ROLES)
    learners = check_int("learners", learners, 0, MAX_ROLES)
    if quorums is None:
        if acceptors % 2 == 0:
            warnings.warn(
                f"acceptors={acceptors}: a majority of an even number tolerates no more failures "
                f"than one of {acceptors - 1} would, and needs one more response in each phase; "
                f"{acceptors - 1} or {acceptors + 1} is better, or quorums=Flexible(...)",
                stacklevel=3,
            )
        quorums = Majority(range(1, acceptors + 1))
    check_quorums(quorums, acceptors)
    return SynodSettings(
        acceptors=acceptors,
        proposers=proposers,
        learners=learners,
        quorums=quorums,
        path=absolute_root(path),
        loss=check_number("loss", loss, "a fraction of the messages, from 0 to below 1", below=1),
        delay_s=_check_delay(delay),
    )


def check_quorums(quorums: Any, acceptors: int) -> None:
    """Raise BadArgument unless the quorums are for acceptors 1 to `acceptors`, and intersect."""
    for name in ("acceptors", "prepares", "chooses"):
        if not hasattr(quorums, name):
            raise BadArgument(
                f"quorums={quorums!r}: expected Majority, Flexible, Grid or Weighted, or a custom "
                f"QuorumSystem; it has no {name!r}"
            )
    wanted, known = set(range(1, acceptors + 1)), set(quorums.acceptors)
    if wanted != known:
        raise BadArgument(
            f"quorums={type(quorums).__name__} has acceptors {sorted(known)}, but acceptors="
            f"{acceptors} are numbered 1 to {acceptors}: use the same numbers"
        )
    if not (quorums.prepares(wanted) and quorums.chooses(wanted)):
        raise BadArgument(
            f"quorums={type(quorums).__name__}: not even all acceptors together form a quorum in "
            "both phases, so nothing would ever be chosen"
        )
    if acceptors > MAX_SEARCHED:
        if type(quorums) in BUILT_IN_QUORUMS:
            return
        raise BadArgument(
            f"quorums={type(quorums).__name__}: a custom quorum system can be checked for at most "
            f"{MAX_SEARCHED} acceptors; use Flexible, Grid or Weighted for {acceptors}"
        )
    gap = disjoint(quorums)
    if gap is not None:
        raise BadArgument(
            f"quorums={type(quorums).__name__}: {gap[0]} can prepare and {gap[1]} can choose, but "
            "they do not intersect, so two values could be chosen"
        )


def check_timeout(timeout: float) -> float:
    """Return a valid timeout in seconds; raises BadArgument."""
    return check_seconds("timeout", timeout)


def _check_delay(delay: object) -> tuple[float, float]:
    if isinstance(delay, tuple | list) and len(delay) == 2:
        least, most = map(real_number, delay)
        if least is not None and most is not None and 0 <= least <= most < math.inf:
            return least, most
    raise BadArgument(f"delay={delay!r}: expected (min, max) in seconds, both 0 or more")
