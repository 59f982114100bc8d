"""A user's participant in blocking code, with a cluster in this process."""

import asyncio
import threading
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest

from raycons.errors import CommitUnfinished, Unavailable
from raycons.features.api.blocking import Cluster
from raycons.features.kv.blocking import Kv
from raycons.features.transactions import transaction
from raycons.features.transactions.participants import Away
from tests.features.queues.test_workers import Program, program  # noqa: F401
from tests.features.transactions.test_certainty import Ledger

# ruff: noqa: F811 - fixtures

Commit = Callable[..., None]


@pytest.fixture
def commit(program: Program, monkeypatch: pytest.MonkeyPatch) -> Commit:
    reaches = mock.AsyncMock(return_value="")
    monkeypatch.setattr(transaction, "start_resolver", mock.AsyncMock(return_value=reaches))
    cluster = mock.Mock(Cluster, _client=program.client)

    def commit(ledger: Ledger, timeout_s: float = 30.0) -> None:
        with transaction.Transaction(cluster, {"ledger": ledger}, timeout_s) as t:
            assert t.ledger is ledger

    return commit


def test_its_methods_and_its_pickling_may_call_raycons(program: Program, commit: Commit) -> None:
    kv, threads = Kv(program.client, "json"), set[int]()

    def use_raycons() -> None:
        kv.put("a", 1)
        threads.add(threading.get_ident())

    class Calling(Ledger):
        def __reduce__(self) -> tuple[Any, ...]:
            use_raycons()
            return super().__reduce__()

        async def prepare(self, name: str) -> None:
            use_raycons()
            await super().prepare(name)

    ledger = Calling("ledger")
    for _ in range(2):
        commit(ledger)
    assert (ledger.done, len(threads)) == (["prepare", "commit"] * 2, 1)


@pytest.mark.slow
def test_a_late_method_ends_before_the_rollback(commit: Commit) -> None:
    class Late(Ledger):
        async def has_written(self) -> bool:
            try:
                return await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.1)
                self.done.append("cleaned up")

    ledger = Late("ledger")
    with pytest.raises(Unavailable, match="did not answer in time"):
        commit(ledger, 1.0)
    assert ledger.done == ["cleaned up", "roll back"]


@pytest.mark.slow
def test_a_method_that_blocks_beyond_the_timeout_is_not_called_again(commit: Commit) -> None:
    class Blocked(Ledger):
        async def commit(self, name: str) -> None:
            await super().commit(name)
            if self.done.count("commit") == 1:
                time.sleep(3)  # noqa: ASYNC251 - as a blocking driver
                raise Away("no answer")

    ledger = Blocked("ledger")
    with pytest.raises(CommitUnfinished):
        commit(ledger, 2.0)
    assert ledger.done == ["prepare", "commit"]
