"""Quorums other than majorities, with separate acceptors."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from raycons import Flexible, Grid, Majority, QuorumSystem, Roles, Weighted
from raycons.errors import BadArgument
from raycons.lab import Experiment, load, sweep

FIVE = Flexible(5, prepare=4, accept=2)
GRID = Grid([[1, 2, 3], [4, 5, 6]])


def writes(x: Experiment) -> bool:
    """Whether a write that begins now succeeds."""
    start_s = x.now
    x.run(1)
    return bool(len(x.operations().query(f"ok and start_s > {start_s}")))


@pytest.mark.slow
@pytest.mark.parametrize("proxies", [0, 2])
@pytest.mark.parametrize(
    ("quorums", "writing", "electing"),
    [(FIVE, [4, 5], [1, 2]), (GRID, [2, 5], [4, 6])],
    ids=["flexible", "grid"],
)
def test_writes_need_a_quorum_of_phase_two_and_elections_one_of_phase_one(
    quorums: QuorumSystem, writing: list[int], electing: list[int], proxies: int
) -> None:
    roles = Roles(proxies=proxies, replicas=1)
    with Experiment("multipaxos", roles=roles, quorums=quorums, rtt_ms=20) as x:
        acceptors = dict(enumerate(x.acceptors, 1))
        assert acceptors.keys() == quorums.acceptors
        x.kill(*(name for number, name in acceptors.items() if number not in writing))
        assert writes(x)
        x.kill(x.leader)
        first, last = (acceptors[number] for number in electing)
        x.restart(first)
        assert not writes(x)
        x.restart(last)
        x.wait_for("commit")
    assert x.check()


def test_a_saved_experiment_knows_the_acceptors_that_the_quorums_implied(tmp_path: Path) -> None:
    quorums = Weighted({1: 2, 2: 1, 3: 1, 4: 1})
    with Experiment("multipaxos", roles=Roles(proxies=0), quorums=quorums, rtt_ms=20) as x:
        x.kill("m5", "m6")
        assert writes(x)
    x.save(tmp_path / "x.raycons")
    assert load(tmp_path / "x.raycons").acceptors == ["m3", "m4", "m5", "m6"]


@pytest.mark.parametrize(("roles", "size"), [(Roles(acceptors=5), 3), (Roles(replicas=5), 5)])
def test_a_majority_leaves_the_number_of_acceptors_to_the_roles(roles: Roles, size: int) -> None:
    with Experiment("multipaxos", roles=roles, quorums=Majority(size)) as x:
        assert len(x.acceptors) == roles.acceptors


def test_a_number_of_acceptors_may_come_from_numpy() -> None:
    assert Flexible(np.int64(5), prepare=4, accept=2) == Flexible(range(1, 6), prepare=4, accept=2)


@pytest.mark.parametrize(
    ("cluster", "error"),
    [
        ({"roles": Roles(acceptors=7), "quorums": FIVE}, "roles.acceptors=7 are numbered 1 to 7"),
        ({"roles": Roles(), "quorums": Grid([[5, 6], [7, 8]])}, "numbered 1 to 3"),
        ({"roles": Roles(), "quorums": FIVE, "replicas": 5}, "omit replicas"),
    ],
)
def test_quorums_that_do_not_fit_the_acceptors_are_refused(cluster: Any, error: str) -> None:
    with pytest.raises(BadArgument, match=error):
        Experiment("multipaxos", **cluster)


@pytest.mark.usefixtures("processes")  # git names the revision
def test_a_sweep_varies_the_quorums(tmp_path: Path) -> None:
    ids, far = range(1, 8), {4, 5, 6}  # three of the five acceptors
    rtt_ms = [[0 if a == b else 100 if far & {a, b} else 10 for b in ids] for a in ids]
    results = sweep(
        "multipaxos",
        roles="1,5,1,0",
        quorums=[None, "prepare=4,accept=2"],
        rtt_ms=rtt_ms,
        backend="simulated",
        clients=1,
        rounds=1,
        seconds=0.5,
        out=tmp_path,
    )
    latency_ms = results.to_pandas().set_index("quorums").p50_ms
    assert latency_ms["prepare=4,accept=2"] < 50 < 100 < latency_ms["majority"]


def test_a_sweep_refuses_a_fault_that_the_quorums_cannot_survive() -> None:
    with pytest.raises(BadArgument, match="survive the loss of any one member"):
        sweep("multipaxos", quorums="prepare=3,accept=1", fault="kill", backend="simulated")
