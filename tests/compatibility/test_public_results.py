"""A result of each public type, pickled by each release since 0.8.0, loads and works."""

import pickle
import shutil
from pathlib import Path

import cloudpickle
import pytest

from raycons.lab import Scenario
from tests import releases
from tests.compatibility.annotations import name_of
from tests.compatibility.public_results import HERE, public_classes, use, values

COMMITS = releases.RELEASES[releases.RELEASES.index(releases.VERSIONS["0.8.0"]) :]
# By their names without "Async". Any other public class needs an example in `public_results.py`.
NO_RESULTS = {
    # Handles; `test_pickles.py` covers those that can be pickled.
    *("Cluster", "Kv", "Txn", "Watch", "Once", "Limiter", "Reservation", "Job", "FileJob", "Unit"),
    *("Queue", "Item", "Items", "Ticket", "Lock", "RwLock", "Lease", "ClaimHandle"),
    *("Synod", "Proposer", "Acceptor", "Learner", "DurableActor", "DurableClass", "Map"),
    *("Transaction", "KeyValue", "Recorder", "Call", "Recording", "PostgresServer"),
    *("StateMachine", "CurrentCall", "FakeClock"),
    # Arguments, their builders, and base classes.
    *("QuorumSystem", "Majority", "Flexible", "Grid", "Weighted", "WithPassword", "Participant"),
    *("KeyOf", "Steps", "QueueSteps", "ValueCodec", "Model", "Node", "Raft", "MultiPaxos"),
}
# Handles that share their name with a result.
NAMESAKES = {
    "raycons.features.locks.blocking:Election",
    "raycons.features.locks.handles:AsyncElection",
}


@pytest.mark.sampled(2)
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("commit", COMMITS)
def test_the_results_of_a_release_load_and_work(commit: str, tmp_path: Path) -> None:
    release = releases.check_out(commit, tmp_path / "release")
    sweeps = (
        HERE / f"{it}-sweep" for it in releases.RELEASES[releases.RELEASES.index(commit) :: -1]
    )
    shutil.copytree(next(filter(Path.exists, sweeps)), tmp_path / "sweep")
    releases.run(release, "tests.compatibility.public_results", str(tmp_path))
    missing = public_classes()
    for pickled, expected in pickle.loads((tmp_path / "results.pickle").read_bytes()):
        result = pickle.loads(cloudpickle.dumps(pickle.loads(pickled)))  # it can be passed on
        use(result)
        found = values(result)
        assert {path: found.get(path) for path in expected} == expected, type(result)
        missing -= {*type(result).__mro__}
        if isinstance(result, Scenario) and result.check():
            result.deliver("m1", "m3", "note")
            assert result.nodes["m3"].seen
    if commit == releases.RELEASES[-1]:  # which has every class in `interface.txt`
        forgotten = {it for it in missing if it.__name__.removeprefix("Async") not in NO_RESULTS}
        assert {*map(name_of, forgotten)} == NAMESAKES
