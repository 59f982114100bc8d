"""The clock and the connections of an experiment's clients on Ray. They run on one event loop."""

import asyncio
import time
from collections.abc import Callable
from typing import Any

from raycons.consensus.quorum import ReplicaId
from raycons.lab.bench.harness.workload import PACE_S
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.explanations.recorder import RECEIVED, SENT, CauseLog
from raycons.lab.experiments.workload import Done, outcome_of, request_of
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.member.clock import boottime
from raycons.runtime.state_machines.kv.objects import AwaitCondition
from raycons.runtime.transport.contract import ClientHandler, MakeTransport


class LoopScheduler:
    """Implements `workload.Scheduler` on the running loop."""

    poll_s = 0.01

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()

    @property
    def now(self) -> float:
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
        return self._client.leader

    def think_s(self) -> float:
        return 0.0

    def execute(self, call: Call, timeout_s: float, done: Done) -> None:
        request = request_of(call)
        if type(request) is AwaitCondition:
            answer = self._client.begin_question(request, timeout_s).done
            answer.add_done_callback(lambda it: done(it.exception() or it.result()))
        elif call.is_write:
            self._client.begin(request, timeout_s, _Receiver(done))
        else:
            self._client.begin_read(request, call.level, timeout_s, _Receiver(done))


class LoggedTransport:
    """Stands between a client and its transport, and records the messages."""

    def __init__(self, make: MakeTransport, log: CauseLog, handler: ClientHandler) -> None:
        self._log, self._handler = log, handler
        self.connected, self.lost = handler.connected, handler.lost
        self._transport = transport = make(self)
        self.flush, self.close = transport.flush, transport.close
        self.update_addresses = transport.update_addresses
        self.why_unreachable = transport.why_unreachable

    def send(self, member: ReplicaId, message: Any) -> None:
        self._log.message(SENT, member, message)
        self._transport.send(member, message)

    def received(self, member: ReplicaId, message: Any) -> None:
        self._log.message(RECEIVED, member, message)
        self._handler.received(member, message)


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
