"""Backpressure for answers, which can be far larger than their requests.

One put can wake a thousand watches, and each gets its own copy of the value. So a member computes
an answer only while the turn, the client's connection, and all connections together have room.
Otherwise the request waits, which takes little memory. Clients take turns, and the requests of each
keep their order.

An answer's size is not known in advance, so each limit can be exceeded by one answer.
"""

from collections import deque
from collections.abc import Callable, Sequence

from raycons.config import MIB
from raycons.consensus.contract import NEVER
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import Answer, Read, RefusalCode, Refused, Submit
from raycons.runtime.transport.contract import ClientId

TURN_BYTES = 2 * MIB  # for the requests that have waited, and the same again for new ones
CLIENT_BYTES = MIB  # buffered for one client
TOTAL_BYTES = 32 * MIB  # buffered for all clients
# After this time without progress, a client's buffer no longer counts toward the total. Otherwise a
# few dozen paused processes would block all other clients. The progress of an earlier buffer also
# counts, because a process with many clients reads them one after the other.
STALLED_S = 1.0
# A read that has waited this long is refused, and its client retries. Otherwise a long queue would
# spend all its bytes on answers for which nobody waits any more.
MAX_WAIT_S = 5.0
FIRST_PAUSE_S = 0.001  # before full buffers are checked again; doubles
LAST_PAUSE_S = 0.05


class AnswerPacer[T]:
    """Decides when to answer requests of type `T`."""

    def __init__(
        self,
        ports: EnginePorts,
        handle: Callable[[ClientId, T, float], None],
        max_client_bytes: int = CLIENT_BYTES,
    ) -> None:
        """`handle` is called with a request and the time, and passes any answer to `send`."""
        self.waiting = 0  # requests
        self.resume_at = NEVER  # when to call `resume`
        self._ports = ports
        self._handle = handle
        self._max_client_bytes = max_client_bytes
        self._queues: dict[ClientId, deque[T]] = {}
        self._pause_s = FIRST_PAUSE_S
        self._progress_at: dict[ClientId, float] = {}  # in the order of their last answers
        # These only grow until a limit is reached. Then `resume` asks the transport.
        self._client_bytes: dict[ClientId, int] = {}
        self._total_bytes = 0
        self._turn_bytes = 0

    def has_room(self, client: ClientId) -> bool:
        """Whether a new request of `client` can be answered at once."""
        return (
            self._turn_bytes < TURN_BYTES
            and self._total_bytes < TOTAL_BYTES
            and self._client_bytes.get(client, 0) < self._max_client_bytes
            and client not in self._queues
        )

    def has_waiting(self, client: ClientId) -> bool:
        return client in self._queues

    def submit(self, client: ClientId, request: T, now: float) -> None:
        """Handle a request as soon as there is room."""
        if self.has_room(client):
            self._handle(client, request, now)
            return
        if client not in self._queues:
            self._queues[client] = deque()
            self.resume_at = 0.0
        self._queues[client].append(request)
        self.waiting += 1

    def send(self, client: ClientId, answer: Answer, now: float) -> None:
        """Send an answer, and count its bytes."""
        self.count(client, len(answer.body), now)
        self._ports.respond(client, answer)

    def count(self, client: ClientId, size_bytes: int, now: float) -> None:
        """Count the bytes of a request that is being handled."""
        self._turn_bytes += size_bytes
        self._total_bytes += size_bytes
        self._client_bytes[client] = self._client_bytes.get(client, 0) + size_bytes
        self._progress_at.pop(client, None)
        self._progress_at[client] = now

    def sheds(self, client: ClientId, asked: Read | Submit, waited_s: float) -> bool:
        """Refuse a request if it has waited too long; returns whether it has."""
        if waited_s <= MAX_WAIT_S:
            return False
        text = "it is still busy with earlier requests for large values"
        self._ports.respond(client, Refused(asked.request, RefusalCode.UNAVAILABLE, 0, text))
        return True

    def resume(self, now: float) -> None:
        """Handle as many waiting requests as fit into one turn."""
        self._measure_buffers(now)
        self._turn_bytes, handled = 0, False
        clients = deque(self._queues)
        while clients and self._turn_bytes < TURN_BYTES and self._total_bytes < TOTAL_BYTES:
            client = clients.popleft()
            if (
                client in self._queues
                and self._client_bytes.get(client, 0) < self._max_client_bytes
            ):
                self._handle(client, self._take_next(client), now)
                clients.append(client)
                handled = True
        self._turn_bytes = 0
        self._pause_s = FIRST_PAUSE_S if handled else min(2 * self._pause_s, LAST_PAUSE_S)
        self.resume_at = now + self._pause_s if self._queues else NEVER

    def forget(self, client: ClientId) -> Sequence[T]:
        """Remove a disconnected client; returns its waiting requests."""
        self._client_bytes.pop(client, None)
        self._progress_at.pop(client, None)
        requests = self._queues.pop(client, ())
        self.waiting -= len(requests)
        return requests

    def take_all(self) -> list[tuple[ClientId, T]]:
        """Remove and return all waiting requests."""
        return [(client, request) for client in [*self._queues] for request in self.forget(client)]

    def _take_next(self, client: ClientId) -> T:
        queue = self._queues.pop(client)
        request = queue.popleft()
        if queue:
            self._queues[client] = queue  # behind all other clients
        self.waiting -= 1
        return request

    def _measure_buffers(self, now: float) -> None:
        self._total_bytes, has_progress = 0, False
        for client, progress_at in [*self._progress_at.items()]:
            size_bytes = self._ports.buffered_bytes(client)
            has_progress |= size_bytes < self._client_bytes[client]
            self._client_bytes[client] = size_bytes
            if not size_bytes:
                del self._client_bytes[client], self._progress_at[client]
            elif now < progress_at + STALLED_S:
                self._total_bytes += size_bytes
                if has_progress:
                    self._progress_at[client] = now
