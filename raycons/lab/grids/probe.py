"""The extra client of a measured `Node`, which times failovers and audits reads.

It has its own keys. On Ray, its operations begin and end on the thread of the clients.
"""

from collections.abc import Callable, Sequence
from functools import partial

from raycons.consensus.quorum import ReplicaId
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.node_backends.contract import NodeBackend
from raycons.lab.experiments.workload import RETRY_PAUSE_S, Outcome, Scheduler

TIMEOUT_S = 5.0  # that of the other clients
BACKOFF = 0.05  # the pause between two writes, as a share of the time since the first


class Probe:
    """The client with this `number` and `connection`, of a node with these `operations`."""

    _scheduler: Scheduler

    def __init__(
        self, backend: NodeBackend, operations: Sequence[str], number: int, connection: int
    ) -> None:
        self.calls: list[Call] = []
        self._backend, self._number, self._client = backend, number, backend.clients[connection]
        self._write = next((op for op in ("put", "append") if op in operations), None)
        self._can_read = "get" in operations
        self._goal: Call | None = None  # of `write_until_acknowledged`

    def write_until_acknowledged(self, key: str) -> Call:
        """Keep beginning writes, the first to this key; the result ends with the first success.

        One write would not do: a member may forward it to a dead leader, and nobody sends it again.
        Each call replaces the previous one.
        """
        self._goal = goal = Call(self._number, 0.0, "put", key)
        latest: Call | None = None

        def write() -> None:
            nonlocal latest
            if self._goal is goal and not goal.ok:
                latest = self._new_write(f"{key}{len(self.calls)}" if latest else key)
                self._begin(latest, ended)

        def ended(call: Call) -> None:
            if call.ok and not goal.ok:
                goal.end_s = call.end_s
            elif call is latest:  # the client may have just heard of a new leader
                write()

        def repeat(since_s: float) -> None:
            write()
            if self._goal is goal and not goal.ok:
                pause_s = max(RETRY_PAUSE_S, BACKOFF * (self._scheduler.now - since_s))
                self._scheduler.after(pause_s, repeat, since_s)

        self._run(lambda: repeat(self._scheduler.now))
        return goal

    def write_and_read(self, keys: Sequence[str], members: Sequence[ReplicaId]) -> Call:
        """Write the first key, and then at once read all keys at all members.

        The result ends once the reads have begun.
        """
        result = Call(self._number, 0.0, "put", keys[0])

        def read(_: Call | None) -> None:
            now = self._scheduler.now
            for key in keys if self._can_read else ():
                for member in members:
                    self._begin(Call(self._number, now, "get", key), member=member)
            result.end_s = now

        self._run(
            lambda: self._begin(self._new_write(keys[0]), read) if self._write else read(None)
        )
        return result

    @property
    def member(self) -> ReplicaId:
        """The member that got its last write, or that it has turned to since."""
        return self._client.leader

    def has_all_reads(self) -> bool:
        return all(call.is_write or call.end_s is not None for call in self.calls)

    def _run(self, action: Callable[[], None]) -> None:
        def run(scheduler: Scheduler) -> None:
            self._scheduler = scheduler
            action()

        self._backend.with_clients(run)

    def _new_write(self, key: str) -> Call:
        assert self._write is not None
        return Call(self._number, self._scheduler.now, self._write, key, f"{len(self.calls)};")

    def _begin(
        self, call: Call, then: Callable[[Call], None] | None = None, member: ReplicaId = 0
    ) -> None:
        def done(outcome: Outcome) -> None:
            call.finish(outcome, self._scheduler.now)
            if then:
                then(call)

        self.calls.append(call)
        execute = partial(self._client.execute_at, member) if member else self._client.execute
        execute(call, TIMEOUT_S, done)
