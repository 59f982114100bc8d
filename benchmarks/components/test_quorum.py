"""Quorum arithmetic: asked at every acknowledgement that reaches a leader."""

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.consensus.quorum import (
    Grid,
    Joint,
    Majority,
    QuorumSystem,
    Weighted,
    committed_index,
)

HALVES = {
    "3-voters": [{1, 2, 3}],
    "7-voters": [set(range(1, 8))],
    "5-voters-becoming-5-others": [{1, 2, 3, 4, 5}, {4, 5, 6, 7, 8}],
}
SYSTEMS = {
    "majority-of-5": Majority(range(1, 6)),
    "weighted-5": Weighted({1: 3, 2: 1, 3: 1, 4: 1, 5: 1}),
    "grid-of-3-by-3": Grid([[1, 2, 3], [4, 5, 6], [7, 8, 9]]),
    "5-joint-with-5-others": Joint([Majority(range(1, 6)), Majority(range(4, 9))]),
}


@pytest.mark.parametrize("halves", HALVES.values(), ids=HALVES)
def test_committed_index(benchmark: BenchmarkFixture, halves: list[set[int]]) -> None:
    """Raft: up to where a quorum has the log on disk; here replica n has it up to 1000 + n."""
    durable = {voter: 1000 + voter for half in halves for voter in half}
    middles = [sorted(half)[len(half) // 2] for half in halves]
    assert benchmark(committed_index, halves, durable) == 1000 + min(middles)


@pytest.mark.parametrize("system", SYSTEMS.values(), ids=SYSTEMS)
def test_chooses(benchmark: BenchmarkFixture, system: QuorumSystem) -> None:
    """Paxos: whether what these acceptors accepted is chosen; here all did."""
    assert benchmark(system.chooses, set(system.acceptors))
