"""Releases read each other's pickles of handles: hosts are upgraded one by one."""

import pickle
from pathlib import Path
from typing import Any

import pytest

from raycons.features.api import passing
from raycons.features.api.blocking import Cluster
from raycons.features.kv.blocking import Kv

# Four handles of cluster "prod" that had seen revision 7, as commit 514b2f5 pickled them.
STORED = Path(__file__).with_name("handles.pickle")


@pytest.fixture
def handles(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(passing, "join_ray", lambda name, uuid: None)
    return pickle.loads(STORED.read_bytes())


def test_handles_of_an_earlier_release_load(handles: Any) -> None:
    assert [*map(type, handles)] == [passing.UnpickledCluster, passing.UnpickledKv, Cluster, Kv]
    for handle in handles:
        cluster_ref = handle.__reduce__()[1][0]
        assert (cluster_ref.cluster_spec.name, cluster_ref.mark.revision) == ("prod", 7)
