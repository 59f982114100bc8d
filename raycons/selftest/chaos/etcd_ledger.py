"""The ledger through etcd's protocol, with a watch that must see all of its writes.

Clients of etcd have no session, so a write with an unknown outcome may take effect after later
ones. Its writer therefore goes on as a new client of the ledger, whose order begins anew.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence

from raycons.aio import AsyncCluster
from raycons.errors import BadArgument, ClusterError, Unavailable
from raycons.features.etcd.schema import Message
from raycons.lab.chaos.etcd_client import EtcdClient
from raycons.lab.chaos.ledger import LEDGER, TALLY, UNKNOWN, Ledger
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.target import ClusterUnderTest
from raycons.selftest.chaos.coordination import CATCH_UP_S, WatchEvent, check_watch
from raycons.selftest.chaos.workloads.contract import PAUSE_S

CLAIM = "an etcd watch delivered every write once, in order"
ATTEMPTS = 20  # to reach the gateways at the start

_PER_CLIENT = 10**8  # more than the writes of a client


class EtcdLedger(Ledger):
    """See Ledger; the audit reads through the cluster's own client."""

    def __init__(self, writers: int, prefix: str, etcd: EtcdClient) -> None:
        super().__init__(writers, prefix)
        self._etcd = etcd
        self._clients = list(range(writers))  # of each writer, at present
        self._seen: list[WatchEvent] = []
        self._watches = 0
        self._compacted = False

    async def write(self, cluster: AsyncCluster, client: int) -> bool:
        writer, client = client, self._clients[client]
        done = await super().write(cluster, client)
        if self.outcomes[client][-1] == UNKNOWN:
            self._clients[writer] = len(self.outcomes)
            self.outcomes.append([])
        return done

    async def _commit(self, cluster: AsyncCluster, pairs: Sequence[tuple[str, bytes]]) -> int:
        return await self._etcd.put_all(pairs)

    @contextlib.asynccontextmanager
    async def watch_in_background(self) -> AsyncIterator[None]:
        """Watch the ledger's keys during the block; enter it before the first write."""
        watch = asyncio.create_task(self._watch(await self._etcd.revision()))
        try:
            yield
        finally:
            watch.cancel()
            await asyncio.wait([watch])
        if not watch.cancelled():
            watch.result()

    async def _watch(self, first: int) -> None:
        """As clients of etcd do it: resume after the last revision that arrived."""
        start, end = self.prefix + LEDGER, f"{self.prefix}{TALLY}~"
        while not self._compacted:
            after = self._seen[-1].revision if self._seen else first
            with contextlib.suppress(Unavailable):
                async for response in self._etcd.watch(start, end, after + 1):
                    self._watches += response.created
                    self._seen += self._changes(response.events)
                    if response.canceled:
                        self._compacted = bool(response.compact_revision)
                        break
            await asyncio.sleep(PAUSE_S)

    def _changes(self, events: Sequence[Message]) -> list[WatchEvent]:
        """Each has the number of its write; `last`: its transaction ends here in this response."""
        # The watched range also has keys of other workloads, and `clear` deletes all keys.
        ours = tuple(f"{self.prefix}{kind}".encode() for kind in (LEDGER, TALLY))
        pairs = [it.kv for it in events if not it.type and it.kv.key.startswith(ours)]
        changes = []
        for pair, following in zip(pairs, [*pairs[1:], None], strict=False):
            _, client, *own = pair.key.removeprefix(self.prefix.encode()).split(b"/")
            number = int(client) * _PER_CLIENT + int(own[0] if own else pair.value)
            last = following is None or following.mod_revision != pair.mod_revision
            changes.append(WatchEvent(pair.mod_revision, pair.key, number, last))
        return changes

    async def proofs(self, cluster: AsyncCluster) -> list[Proof]:
        """See Ledger; with that of the watch, which must still run."""
        return [*await super().proofs(cluster), await self.watch_proof()]

    async def watch_proof(self) -> Proof:
        """Whether the watch has returned every acknowledged write once, whole, and in order."""
        acknowledged = {
            client * _PER_CLIENT + number: revision
            for client, outcomes in enumerate(self.outcomes)
            for number, revision in enumerate(outcomes)
            if revision > 0
        }
        newest = max(acknowledged.values(), default=0)
        for _ in range(round(CATCH_UP_S / PAUSE_S)):
            if self._compacted or (self._seen[-1].revision if self._seen else 0) >= newest:
                break
            await asyncio.sleep(PAUSE_S)
        found = check_watch(self._seen, acknowledged, compacted=self._compacted)
        return Proof(CLAIM, found.holds, f"{found.detail}; streams: {self._watches}")


@contextlib.asynccontextmanager
async def gateway_ledger(
    target: ClusterUnderTest, writers: int, prefix: str
) -> AsyncIterator[EtcdLedger]:
    """A watched ledger; sets `target.etcd` for the other clients.

    Raises BadArgument unless the cluster has gateways without TLS, and ClusterError if one does not
    serve this program.
    """
    urls = (await target.status()).etcd
    if not urls or not all(url.startswith("http://") for url in urls):
        raise BadArgument(
            f"cluster {target.name!r} must serve etcd's protocol, without TLS or users: `raycons "
            f"up --name {target.name} --etcd 2379`"
        )
    async with contextlib.aclosing(EtcdClient()) as client:
        for _ in range(ATTEMPTS):
            if not (problem := await client.add_gateways(urls)):
                break
            await asyncio.sleep(PAUSE_S)
        else:
            raise ClusterError(problem)
        target.etcd = client
        ledger = EtcdLedger(writers, prefix, client)
        async with ledger.watch_in_background():
            yield ledger
