"""The replicas of Raft and MultiPaxos stay compositions of parts that own their state."""

import ast
from pathlib import Path
from typing import Any

import pytest

import raycons.consensus

from .paxos.multipaxos import single
from .test_durability import follower
from .test_reads import elect

PACKAGE = Path(raycons.consensus.__file__).parent
FILES = [
    file
    for folder in ("common", "raft", "paxos/multipaxos")
    for file in sorted(PACKAGE.glob(f"{folder}/*.py"))
]
# The records that a part keeps, and whose fields it may therefore assign.
RECORDS = {"leader": {"progress", "progress.health"}, "snapshots": {"stream"}}


@pytest.fixture(params=["raft", "multipaxos"])
def leader(request: pytest.FixtureRequest) -> Any:
    return elect(follower()) if request.param == "raft" else single.elect(single.started(), 2)


def test_a_replica_has_few_classes_and_attributes(leader: Any) -> None:
    classes = type(leader).__mro__[:-1]
    slots = [name for each in classes for name in vars(each).get("__slots__", ())]
    assert len(classes) <= 3
    assert len({*slots, *vars(leader)}) <= 40


def test_the_state_of_a_role_ends_with_it(leader: Any) -> None:
    leader.become_follower(0, 0.0, "stepped down")
    assert (leader.leadership, leader.election.campaign) == (None, None)


@pytest.mark.parametrize("file", FILES, ids=lambda file: f"{file.parent.name}/{file.name}")
def test_a_part_assigns_only_its_own_fields(file: Path) -> None:
    owners = {
        ast.unparse(node.value)
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
    }
    assert owners <= {"self", *RECORDS.get(file.stem, ())}
