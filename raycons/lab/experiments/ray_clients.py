"""The clock and the connections of an experiment's clients on Ray. They run on one event loop."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from raycons.consensus.quorum import ReplicaId
from raycons.lab.bench.harness.workload import PACE_S
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.workload import Done, outcome_of, request_of
from raycons.lab.variants.emulator import LinkEmulator
from raycons.lab.variants.links import Links
from raycons.runtime.client.driver import MakeTransport
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.transport.contract import Address, ClientHandler


class LoopScheduler:
    """Implements `workload.Scheduler` on the running loop."""

    poll_s = 0.01

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()

    @property
    def now(self) -> float:
        """See Scheduler."""
        return boottime()

    def at(self, time_s: float, action: Callable[[Any], None], argument: Any, /) -> None:
        """See Scheduler. A thread sleeps the last part, because timers round to milliseconds."""
        left_s = time_s - boottime()
        if left_s > 2 * self.poll_s:
            self._loop.call_later(left_s - self.poll_s, self.at, time_s, action, argument)
        else:
            sleeping = self._loop.run_in_executor(None, time.sleep, max(left_s, PACE_S))
            sleeping.add_done_callback(lambda _: action(argument))

    def after(self, delay_s: float, action: Callable[[Any], None], argument: Any, /) -> None:
        """See Scheduler."""
        if delay_s:
            self._loop.call_later(delay_s, action, argument)
        else:
            self._loop.call_soon(action, argument)


class StoreConnection:
    """Implements `workload.Connection` with raycons' own client."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    @property
    def leader(self) -> ReplicaId:
        """See Connection."""
        return self._client.leader

    def think_s(self) -> float:
        """See Connection."""
        return 0.0

    def execute(self, call: Call, timeout_s: float, done: Done) -> None:
        """See Connection."""
        request = request_of(call)
        if call.is_write:
            self._client.begin(request, timeout_s, _Receiver(done))
        else:
            self._client.begin_read(request, call.level, timeout_s, _Receiver(done))


class _Receiver:
    """A `ResultReceiver` that is cheaper than a future."""

    __slots__ = ("_done",)

    def __init__(self, done: Done) -> None:
        self._done = done

    def done(self) -> bool:
        return False

    def set_result(self, result: Any, /) -> None:
        self._done(outcome_of(result))

    set_exception = set_result


class LocatedTransport:
    """Stands between a client and its transport, and gives it the links of the member `home`."""

    def __init__(
        self, make: MakeTransport, handler: ClientHandler, home: ReplicaId, links: Links
    ) -> None:
        self._handler, self._home = handler, home
        self._emulator = LinkEmulator(links.for_clients(), self.flush)
        self._transport = make(self)

    def set_links(self, links: Links) -> None:
        """Replace all delays and cuts."""
        self._emulator.set_links(links.for_clients())

    def connected(self, member: ReplicaId) -> None:
        """See ClientHandler."""
        event = partial(self._handler.connected, member)
        self._emulator.connection_event((member, self._home), event)

    def lost(self, member: ReplicaId) -> None:
        """See ClientHandler."""
        self._emulator.connection_event((member, self._home), partial(self._handler.lost, member))

    def received(self, member: ReplicaId, message: Any) -> None:
        """See ClientHandler."""
        event = partial(self._handler.received, member, message)
        self._emulator.message((member, self._home), event)

    def send(self, member: ReplicaId, message: Any) -> None:
        """See ClientTransport."""
        self._emulator.message((self._home, member), partial(self._transport.send, member, message))

    def why_unreachable(self, member: ReplicaId) -> str | None:
        """See ClientTransport."""
        return self._transport.why_unreachable(member)

    def flush(self) -> None:
        """See ClientTransport."""
        self._transport.flush()

    def update_addresses(self, addresses: Mapping[ReplicaId, Address]) -> None:
        """See ClientTransport."""
        self._transport.update_addresses(addresses)

    async def close(self) -> None:
        """See ClientTransport."""
        self._emulator.close()
        await self._transport.close()
