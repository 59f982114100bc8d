"""A Raft replica stays a composition of parts that own their state."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

import raycons.consensus

from .test_durability import follower
from .test_reads import elect

PACKAGE = Path(raycons.consensus.__file__).parent
FILES = sorted([*PACKAGE.glob("raft/*.py"), *PACKAGE.glob("common/*.py")])


def test_a_replica_has_few_classes_and_attributes() -> None:
    replica = elect(follower())
    classes = type(replica).__mro__[:-1]
    slots = [name for each in classes for name in vars(each).get("__slots__", ())]
    assert len(classes) <= 3
    assert len({*slots, *vars(replica)}) <= 40


def test_the_state_of_a_role_ends_with_it() -> None:
    replica = elect(follower())
    assert replica.election.campaign is None
    replica.become_follower(0, 0.0, "stepped down")
    assert replica.leadership is None


@pytest.mark.parametrize("file", FILES, ids=lambda file: f"{file.parent.name}/{file.name}")
def test_a_part_assigns_only_its_own_fields(file: Path) -> None:
    owners = {
        ast.unparse(node.value)
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
    }
    # A leader also owns its record of each follower.
    assert owners <= (
        {"self", "progress", "progress.health"} if file.stem == "leader" else {"self"}
    )
