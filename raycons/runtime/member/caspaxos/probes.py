"""Answers the probes of clients: how far away is a quorum, and what else delays this member?

    client --GetStatus(probe)--> member --Query--> acceptors --Told--> member --ProbeReply--> client

A probe proposes nothing, and reads nothing. Its query has a negative number, and acceptors answer
it at once, with the duration of their syncs in place of a value. The member repeats nothing, so a
probe gets no reply if messages are lost. See `raycons.runtime.client.requests.probing`.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

import msgspec

from raycons.consensus.paxos.caspaxos.messages import Query, Told
from raycons.consensus.paxos.messages import NO_BALLOT
from raycons.consensus.quorum import QuorumSystem, ReplicaId
from raycons.runtime.member.protocol import GetStatus, ProbeReply, StatusReply
from raycons.runtime.transport.contract import ClientId

SHARING_S = 2.0  # how long the last writer of a key is remembered, at most
SYNC_MEMORY_S = 10.0  # how long the syncs that a probe has reported count


class _Probe(NamedTuple):
    client: ClientId
    request: int
    syncs_s: dict[ReplicaId, float]  # of the acceptors that have answered


class Probes:
    """The probes that wait for a quorum, and the measurements for their replies."""

    def __init__(self, queued_s: Callable[[ClientId, float], float], incarnation: int) -> None:
        """`queued_s` returns how long a client has been waiting behind large values."""
        self._queued_s = queued_s
        self._waiting: dict[int, _Probe] = {}  # by the number of the query
        self._numbers: dict[ClientId, int] = {}  # of each client's latest probe
        # After a restart, no late answer may match a new probe.
        self._number = -(incarnation % 2**20 << 40)
        self._sync_s = self._replied_at = 0.0
        self._writers: dict[bytes, ClientId] = {}
        self._writers_until = 0.0
        self._shares_until: dict[ClientId, float] = {}
        self._preferred: dict[ClientId, tuple[ReplicaId, ...]] = {}  # as of each latest probe

    def sync_s(self, now: float) -> float:
        """The slowest sync in the quorum that answered the last probe; 0 if that was long ago."""
        return self._sync_s if now < self._replied_at + SYNC_MEMORY_S else 0.0

    def note_write(self, client: ClientId, key: bytes, now: float) -> None:
        if now > self._writers_until:
            self._writers, self._writers_until = {}, now + SHARING_S
        if (last := self._writers.get(key, client)) != client:
            self._shares_until[client] = now + SHARING_S
            if last in self._preferred:  # it is still connected
                self._shares_until[last] = now + SHARING_S
        self._writers[key] = client

    def disconnected(self, client: ClientId) -> None:
        """A client's connection ended."""
        self._waiting.pop(self._numbers.pop(client, 0), None)
        self._shares_until.pop(client, None)
        self._preferred.pop(client, None)

    def begin(self, client: ClientId, message: GetStatus) -> int:
        """Replace the client's last probe; returns the number for the query."""
        self._waiting.pop(self._numbers.get(client, 0), None)
        self._number = self._numbers[client] = self._number - 1
        self._waiting[self._number] = _Probe(client, message.request, {})
        self._preferred[client] = message.preferred
        return self._number

    def answered(
        self, sender: ReplicaId, answer: Told, quorums: QuorumSystem, now: float
    ) -> tuple[ClientId, StatusReply] | None:
        """An acceptor answered a query; returns the reply once quorums of both phases have."""
        probe = self._waiting.get(answer.number)
        if probe is None:
            return None
        probe.syncs_s[sender] = int.from_bytes(answer.value) / 1e6
        if not (quorums.prepares(probe.syncs_s.keys()) and quorums.chooses(probe.syncs_s.keys())):
            return None
        del self._waiting[answer.number]
        self._sync_s, self._replied_at = max(probe.syncs_s.values()), now
        # As with a slow disk, the client should wait: a retry elsewhere would double the work.
        delay_s = max(self._sync_s, self._queued_s(probe.client, now))
        reply = ProbeReply(delay_s, self._agreed(probe.client, now))
        return probe.client, StatusReply(probe.request, msgspec.msgpack.encode(reply))

    def _agreed(self, client: ClientId, now: float) -> frozenset[ReplicaId] | None:
        """The members that all clients with shared keys prefer; None if `client` shares none."""
        if now >= self._shares_until.get(client, now):
            return None
        agreed = frozenset(self._preferred[client])
        for other, until in self._shares_until.items():
            if not agreed:
                break
            if now < until:
                agreed = agreed.intersection(self._preferred.get(other, ()))
        return agreed


class SyncTimer:
    """Measures how long the writes of a member wait for its disk."""

    def __init__(self, hung_s: float) -> None:
        """A disk hangs if a write waits `hung_s` longer than twice as long as the last one."""
        self._hung_s = hung_s
        self.last_s = 0.0  # of the last write that became durable
        self._pending: deque[tuple[int, float]] = deque()

    def requested(self, number: int, now: float) -> None:
        """Write `number` begins to wait."""
        self._pending.append((number, now))

    def durable(self, number: int, now: float) -> None:
        """All writes up to `number` are on disk."""
        while self._pending and self._pending[0][0] <= number:
            self.last_s = now - self._pending.popleft()[1]

    def answer(self, query: Query, now: float) -> Told:
        """The acceptor's answer to the query of a probe."""
        return Told(query.key, query.number, NO_BALLOT, int(self._wait_s(now) * 1e6).to_bytes(8))

    def _wait_s(self, now: float) -> float:
        """The duration of the last wait, or of the present one if that is longer.

        0 if the disk hangs, because clients must not wait for it.
        """
        present_s = now - self._pending[0][1] if self._pending else 0.0
        hangs = present_s >= self._hung_s + 2 * self.last_s
        return 0.0 if hangs else max(0.0, self.last_s, present_s)
