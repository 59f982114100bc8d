"""Quorum systems in the form of the command line."""

from __future__ import annotations

import re

import click

from raycons.consensus.quorum import Flexible, Grid, Majority, QuorumSystem, Weighted

FORMS = "majority; prepare=3,accept=2; grid=2x3 (rows x columns); weights=3,1,1"
DEFAULT_REPLICAS = 3  # replicas of a new cluster


def parse_quorums(text: str, replicas: int | None) -> QuorumSystem:
    """The quorum system of `text` for replicas 1 to `replicas`; None: as many as it needs.

    Raises click.BadParameter for an unknown form, BadArgument for an unsafe system.

    >>> parse_quorums("prepare=3,accept=2", 4) == Flexible(range(1, 5), prepare=3, accept=2)
    True
    >>> parse_quorums("grid=2x3", 6) == Grid([[1, 2, 3], [4, 5, 6]])
    True
    >>> parse_quorums("prepare=4,accept=2", None) == Flexible(range(1, 6), prepare=4, accept=2)
    True
    """
    ids = range(1, (replicas or DEFAULT_REPLICAS) + 1)
    if text == "majority":
        return Majority(ids)
    if sizes := re.fullmatch(r"prepare=(\d+),accept=(\d+)", text):
        prepare, accept = int(sizes[1]), int(sizes[2])
        if replicas is None and max(prepare, accept) > DEFAULT_REPLICAS:
            # the largest number for which such quorums always intersect
            ids = range(1, prepare + accept)
        return Flexible(ids, prepare=prepare, accept=accept)
    if sides := re.fullmatch(r"grid=(\d+)x(\d+)", text):
        rows, columns = int(sides[1]), int(sides[2])
        return Grid([range(1 + row * columns, 1 + (row + 1) * columns) for row in range(rows)])
    if weights := re.fullmatch(r"weights=(\d+(?:,\d+)*)", text):
        return Weighted(dict(enumerate(map(int, weights[1].split(",")), 1)))
    raise click.BadParameter(f"{text!r}: expected one of: {FORMS}", param_hint="--quorums")
