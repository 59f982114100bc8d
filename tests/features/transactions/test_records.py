"""What the cluster stores about transactions, and for how long."""

import time

import msgspec

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.recovery import KEEP_S, Mark
from raycons.features.api.blocking import Cluster
from raycons.features.transactions.records import FORGOTTEN, MARKS, TransactionRecords
from raycons.runtime.client.shell import AsyncClient


def test_old_decisions_are_deleted_unless_a_database_waits(cluster: Cluster) -> None:
    async def scenario(client: AsyncClient) -> None:
        records = TransactionRecords(client)
        assert await records.decide("old", Outcome.COMMIT) is Outcome.COMMIT
        assert await records.decide("old", Outcome.ABORT) is Outcome.COMMIT  # the first one counts
        await records.decide("old, open", Outcome.COMMIT)
        revision = await records.kv.put("now", b"")
        long_ago = Mark(time.time() - KEEP_S - 1, revision)
        await records.kv.put(MARKS, msgspec.msgpack.encode([long_ago]))
        await records.decide("young", Outcome.ABORT)
        await records.delete_decisions({"old, open"})
        found = await records.decisions(["old", "old, open", "young"])
        assert found == {"old, open": Outcome.COMMIT, "young": Outcome.ABORT}
        assert await records.decide("old", Outcome.COMMIT) is None  # nobody knows it any more
        assert await records.decide("old, open", Outcome.ABORT) is Outcome.COMMIT
        assert await records.abort_if_undecided("old and prepared") is Outcome.ABORT
        await records.kv.delete(MARKS)
        await records.kv.delete(FORGOTTEN)

    cluster._client.run(scenario)
