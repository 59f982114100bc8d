"""Databases act only on what the cluster's archive has, so the loss of all disks moves no money."""

from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons.consensus.commitment.coordinator import Decide, Finish, Outcome
from raycons.features.transactions.commit import TwoPhaseCommit
from tests.features.archive.on_ray.losses import away, lose_everything
from tests.features.transactions.bank import START, Bank, move
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually


def test_a_decision_counts_only_if_it_is_archived(
    cluster_factory: ClusterFactory,
    bank: Bank,
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    archive: Path = tmp_path_factory.mktemp("shared") / "ml"
    cluster = cluster_factory.start(archive=archive, replicas=1)
    left, right = (server.dsn for server in bank.servers)
    original, outage = TwoPhaseCommit._execute, away(archive)

    def transfer(account: int, amount: int, timeout: float) -> None:
        with raycons.transaction(cluster, left=left, right=right, timeout=timeout) as t:
            move(t.left, -amount, account)
            move(t.right, amount, account)

    async def never_finishes(self: TwoPhaseCommit, request: Any) -> Any:
        if isinstance(request, Finish):
            return self._core.finished(request.participant, done=False)
        return await original(self, request)

    async def loses_the_archive(self: TwoPhaseCommit, request: Any) -> Any:
        if isinstance(request, Decide) and request.outcome is Outcome.COMMIT:
            outage.__enter__()
        return await original(self, request)

    monkeypatch.setattr(TwoPhaseCommit, "_execute", never_finishes)
    with pytest.raises(raycons.CommitUnfinished):
        transfer(0, 1, timeout=60)
    monkeypatch.setattr(TwoPhaseCommit, "_execute", loses_the_archive)
    with pytest.raises(raycons.OutcomeUnknown, match="archive did not confirm"):
        transfer(1, 10, timeout=2)
    lose_everything(cluster_factory)
    outage.__exit__(None, None, None)

    cluster_factory.start(archive=archive)
    eventually(lambda: not bank.prepared(), within_s=60, what="the resolver has finished both")
    assert bank.money() == (START - 1, START + 1)
    for side in (0, 1):
        assert bank.ask(side, "SELECT n FROM accounts WHERE id = 1") == [(START,)]
