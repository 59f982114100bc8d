"""A connection to the leader on which a calling thread sends and receives by itself.

Handing a call to the background loop and back wakes two threads, and costs more than the call. So
a process that makes many blocking calls gets one more connection, until it pauses. One thread has
it at a time. The calls of the others go to the loop, which sends them together.

Rules of this file
- The methods of the first section run on calling threads, and the others on the client's loop.
- A thread can be interrupted after any call. It takes the connection out of `_idle`, and returns
  it only after a plain answer. So an interrupt loses the connection, and nothing else.
- The connection carries no lease and no question that waits, so members conclude nothing from its
  end.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from raycons.runtime.client.names import check_names
from raycons.runtime.client.requests.calls import operation_bytes
from raycons.runtime.client.requests.core import ClientCore
from raycons.runtime.client.requests.direct_calls import (
    MAX_BYTES,
    DirectCommand,
    DirectRead,
    allows_direct_calls,
)
from raycons.runtime.client.requests.pending import COORDINATION_TYPES
from raycons.runtime.client.requests.routing import NO_MEMBER
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import Answer, RefusalCode, Refused
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.transport.blocking_connection import BlockingConnection, BlockingDialer
from raycons.runtime.transport.contract import ClientTransport, PeerId
from raycons.runtime.transport.tasks import start_task

# The connection opens after this many calls within `WINDOW_S`, and closes after a window with
# fewer. So only as many processes have one as the leader can keep busy.
MIN_CALLS = 20
WINDOW_S = 1.0

UNANSWERED = object()  # the member may have begun a read, so the loop must count that attempt

_REPLIES = (Answer, Refused)


class DirectConnection:
    """The direct connection of one client, while it has one."""

    def __init__(
        self, core: ClientCore, transport: ClientTransport, settings: ClientSettings
    ) -> None:
        self.member: PeerId = NO_MEMBER  # with which it has a connection, or is making one
        self._core = core
        self._transport = transport
        self._settings = settings
        self._idle: list[tuple[BlockingConnection, PeerId]] = []  # empty while a thread has it
        self._task: asyncio.Task[None] | None = None
        self._calls = 0  # in this window: on the connection if there is one, else on the loop
        self._window_ends = 0.0

    # --- on calling threads -----------------------------------------------------------------------

    @property
    def is_idle(self) -> bool:
        """Whether there is a connection that no thread has."""
        return bool(self._idle)

    def submit(self, operation: Any, adopt: Callable[[DirectCommand], Any]) -> Any:
        """The result, which may be a `Failed`; None: nothing was sent.

        If the first attempt has no result, returns that of `adopt`.
        """
        command = self.new_command((operation,))
        if command is None:
            return None
        try:
            if results := self.send(command):
                return results[0]
            return adopt(command) if command.number else None
        except BaseException:
            self._core.seen.doubts += 1  # it may have taken effect
            command.session.open.pop(command, None)
            raise

    def new_command(self, operations: tuple[Any, ...]) -> DirectCommand | None:
        """A command for `send`; None: these operations take the loop. Raises BadArgument."""
        session = self._core.session
        if not self._idle or session is None:
            return None
        for operation in operations:
            size_bytes = operation_bytes(operation)  # which includes its names
            if size_bytes > MAX_BYTES:
                return None
            if size_bytes > self._settings.max_key_bytes and type(operation) in COORDINATION_TYPES:
                check_names(operation, self._settings.max_key_bytes)
        return DirectCommand(operations, session, NO_MEMBER, boottime())

    def send(self, command: DirectCommand) -> tuple[Any, ...]:
        """Make the command's first attempt, unless another thread was faster; returns `results`."""
        idle = self._idle
        try:
            connection, command.member = idle.pop()
        except IndexError:
            return ()
        command.reply = connection.request(command.message(self._settings.machine), _REPLIES)
        if command.decode_reply(self._core.seen, command.sent_at):
            self._calls += 1
            idle.append((connection, command.member))
        return command.results

    def read(self, query: commands.Range) -> Any:
        """The result of a linearizable read, which may be a `Failed`.

        After None or UNANSWERED, ask the loop.
        """
        idle = self._idle
        try:
            connection, member = idle.pop()
        except IndexError:
            return None
        read = DirectRead((query,), self._core.seen.doubts, member, boottime())
        reply = read.reply = connection.request(read.message(self._settings.machine), _REPLIES)
        if read.decode_reply(self._core.seen, read.sent_at):
            self._calls += 1
            idle.append((connection, member))
            return read.results[0]
        is_refused = type(reply) is Refused and reply.code != RefusalCode.LEADERSHIP_LOST
        return None if is_refused else UNANSWERED

    # --- on the loop ------------------------------------------------------------------------------

    def note_missed_call(self) -> None:
        """The loop got a call that its thread could have sent."""
        if self._task is not None:
            return
        now = boottime()
        if now > self._window_ends:
            self._calls, self._window_ends = 0, now + WINDOW_S
        self._calls += 1
        routing = self._core.routing
        if self._calls >= MIN_CALLS and allows_direct_calls(routing):
            self.member = routing.reachable_leader
            self._task = start_task(self._keep(self.member), "keep a direct connection")

    def close(self) -> None:
        """End the connection; a thread that waits there passes its call to the loop."""
        if self._task is not None:
            self._task.cancel()
        self._forget()

    def _forget(self) -> None:
        # A new list, so that a thread returns the old connection to one that nobody reads.
        self.member, self._task, self._idle, self._calls = NO_MEMBER, None, [], 0

    async def _keep(self, member: PeerId) -> None:
        """Connect, and keep the connection while it is busy; after a failure, pause a window."""
        connection = None
        if isinstance(self._transport, BlockingDialer):
            timeout_s = self._settings.attempt_timeout_s
            connection = await self._transport.dial_blocking(member, timeout_s)
        try:
            if connection is not None:
                self._idle.append((connection, member))
            while True:
                self._calls = 0
                await asyncio.sleep(WINDOW_S)
                if self._calls < MIN_CALLS:
                    break
        finally:
            if connection is not None:
                connection.abort()
        self._forget()
