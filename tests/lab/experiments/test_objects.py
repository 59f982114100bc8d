"""Experiments with a user's class, in virtual time."""

from __future__ import annotations

import pickle
from pathlib import Path
from typing import Any

import pytest

from raycons import lab
from raycons.lab import Experiment
from tests.lab.experiments import classes
from tests.lab.experiments.classes import Bank, calls

pytestmark = pytest.mark.slow


def experiment(kind: object = Bank, protocol: Any = "raft", **options: Any) -> Experiment:
    defaults: dict[str, Any] = {"calls": calls, "clients": 4, "rtt_ms": 10}
    return Experiment(protocol, state_machine=kind, **defaults | options)


def test_a_correct_class_survives_a_partition_and_is_saved_with_its_verdict(tmp_path: Path) -> None:
    with experiment() as x:
        x.partition(x.leader)
        x.run(1.5)
    verdict, operations = x.check(), x.operations()
    assert verdict, verdict
    assert not verdict.remarks
    assert len(x.outages()) == len(x.elections()) == 1
    kinds = set(zip(operations.method, operations.kind, strict=True))
    assert kinds == {("deposit", "write"), ("balance", "read")}
    assert set(operations.raised.dropna()) == {"ValueError"}
    assert operations.ok.all()
    x.save(tmp_path / "bank.raycons")
    for copy in (lab.load(tmp_path / "bank.raycons"), pickle.loads(pickle.dumps(x))):
        assert copy.check() == verdict
        assert copy.operations().equals(operations)
        assert copy.summary() == x.summary()
        assert "Bank on raft" in repr(copy)


@pytest.mark.parametrize(
    ("kind", "invariant", "words"),
    [
        (classes.Timing, "determinism", "before time 0 is not deterministic"),
        (classes.Stamping, "determinism", "differ in Stamping.stamp"),
        (classes.Counting, "read-only queries", "changed Counting.asked"),
        (classes.Locking, "snapshots", "Locking.lock cannot be pickled"),
        (classes.Forgetful, "snapshots", "loses or changes Forgetful.bonus"),
    ],
)
def test_a_mistake_in_the_class_is_named(kind: type, invariant: str, words: str) -> None:
    with experiment(kind) as x:
        x.run(0.8)
    verdict = x.check()
    assert verdict.invariant == invariant
    assert words in verdict.explanation
