"""Limits the bytes of values that an acceptor reads and writes at a time.

Proposers limit their own requests, but they wait only for a quorum. So an acceptor that was slow
for a moment may find hundreds of requests in its socket, each of which loads or rewrites a large
value. It handles one batch of them per turn, and starts the next when that one is on disk. Requests
for small registers in the cache never wait.

Safety does not depend on this module, because the network may also delay, reorder or drop requests.
"""

from collections import OrderedDict
from collections.abc import Iterator

from raycons.config import MIB
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.messages import SMALL_BYTES, Accept, Key, Prepare, Query
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.caspaxos.bundles import message_bytes
from raycons.runtime.member.caspaxos.register_storage import RegisterStorage

BATCH_BYTES = 8 * MIB  # read from the store or written to it
BACKLOG_BYTES = 32 * MIB  # of waiting requests; beyond it, the oldest are dropped

_Request = Prepare | Accept | Query
_RequestId = tuple[ReplicaId, Key, int | None]  # with the number of a query


class Backlog:
    """The requests that wait for an acceptor's next batch."""

    def __init__(self, storage: RegisterStorage, max_wait_s: float) -> None:
        """After `max_wait_s`, a proposer no longer needs a request, or will repeat it."""
        self._storage = storage
        self._max_wait_s = max_wait_s
        self._waiting: OrderedDict[_RequestId, tuple[_Request, float]] = OrderedDict()
        self._waiting_bytes = 0
        self.full_at_bytes = BATCH_BYTES  # the storage's `traffic_bytes` at the end of this batch
        self.last_write: float = NEVER  # the number of a full batch's last write

    def size_of(self, key: Key) -> int:
        """The size of a register's value; 0 if unknown. A look-up counts toward the batch."""
        storage = self._storage
        size_bytes = storage.known_size(key)
        if size_bytes is not None:
            return size_bytes
        register = storage.get(key) if storage.traffic_bytes < self.full_at_bytes else None
        return 0 if register is None else len(register.value)

    def defers(self, sender: ReplicaId, request: object, now: float) -> bool:
        """Keep a request that has arrived while the batch is full; False: it need not wait."""
        if not isinstance(request, _Request) or not request.key:  # the configuration, or a probe
            return False
        # A proposer has one round per key, so its new request replaces the last one.
        id = sender, request.key, request.number if isinstance(request, Query) else None
        if id in self._waiting:
            self._waiting_bytes -= message_bytes(self._waiting[id][0])
        elif self._is_small(request):
            return False
        self._waiting[id] = request, now
        self._waiting_bytes += message_bytes(request)
        while self._waiting_bytes > BACKLOG_BYTES:
            self._take_oldest()
        return True

    def written(self, number: int) -> None:
        """A turn has ended, and its changes are in the writes up to `number`."""
        if self._storage.traffic_bytes >= self.full_at_bytes:
            self.last_write = min(self.last_write, number)

    def next_batch(self, now: float) -> Iterator[tuple[ReplicaId, _Request]]:
        """Yield requests until handling them has filled a batch; `last_write` is on disk."""
        self.full_at_bytes, self.last_write = self._storage.traffic_bytes + BATCH_BYTES, NEVER
        while self._waiting and self._storage.traffic_bytes < self.full_at_bytes:
            sender, request, since = self._take_oldest()
            if now - since <= self._max_wait_s:
                yield sender, request

    def _is_small(self, request: _Request) -> bool:
        size_bytes = self._storage.known_size(request.key)
        new_bytes = len(request.value) if isinstance(request, Accept) else 0
        return size_bytes is not None and max(size_bytes, new_bytes) <= SMALL_BYTES

    def _take_oldest(self) -> tuple[ReplicaId, _Request, float]:
        (sender, _, _), (request, since) = self._waiting.popitem(last=False)
        self._waiting_bytes -= message_bytes(request)
        return sender, request, since
