"""The trace of a user's `Node` has the messages of its elections, whatever the load."""

import runpy
from pathlib import Path

import pytest

from raycons.lab import Experiment
from raycons.trace import Kind

RAFT = Path(__file__).parents[2] / "examples" / "protocols" / "raft.py"


@pytest.mark.slow
def test_busy_voters_keep_the_messages_of_a_late_election() -> None:
    with Experiment(runpy.run_path(str(RAFT))["Raft"], replicas=5, clients=32, rtt_ms=2) as x:
        x.cut("m2", x.leader)
        x.run(0.3)
    events = [it for it in x.trace().events if it.at_s > 0 and it.kind is Kind.RECEIVED]
    assert {it.actor for it in events if it.text.startswith("request_vote")} == {"m3", "m4", "m5"}
