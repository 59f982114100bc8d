"""A transaction that has written does not fail because of a value that its codec cannot decode."""

from collections.abc import Iterator
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.features.api.blocking import Cluster
from tests.features.api.test_dropped_handles import handle_on
from tests.runtime.client import cluster as fakes


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with handle_on(fakes.Cluster()) as cluster:
        cluster.kv().put("inbox/1", b"plain text")
        cluster.kv().put("inbox/2", b"2")
        yield cluster


def test_only_the_use_of_the_value_raises(cluster: Cluster) -> None:
    kv = cluster.kv("json")
    steps = kv.op.get("inbox/1"), kv.op.range(prefix="inbox/"), kv.op.delete("inbox/1")
    results: Any = kv.txn().then(*steps).commit().results
    entry, (first, second), deleted = results
    assert (entry.name, second.value, deleted) == ("inbox/1", 2, 1)
    assert "is not json" in repr(entry)
    for each in (entry, first):
        with pytest.raises(BadArgument, match=r"(?s)'inbox/1' cannot be read.*has committed"):
            _ = each.value
    assert cluster.kv().get("inbox/1", revision=entry.mod_revision) == b"plain text"


def test_a_branch_that_only_reads_raises_at_once(cluster: Cluster) -> None:
    kv = cluster.kv("json")
    txn = kv.txn().when(kv.key("inbox/1").version == 0).then(kv.op.put("inbox/1", 1))
    with pytest.raises(BadArgument, match="'inbox/1' cannot be read"):
        txn.otherwise(kv.op.get("inbox/1")).commit()
