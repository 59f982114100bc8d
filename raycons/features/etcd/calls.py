"""Lets coroutines serve calls."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from google.protobuf.message import DecodeError

from raycons.errors import RayconsError
from raycons.features.etcd import statuses
from raycons.features.etcd.schema import Message
from raycons.features.etcd.server.contract import Call, Code, Status, StatusError

_MAX_WAITING = 1000  # requests of one stream
_MAX_WAITING_BYTES = 256 * 1024


_log = logging.getLogger(__name__)


def parse_message(kind: Any, data: bytes) -> Message:
    """The message of this class; raises StatusError."""
    try:
        return kind.FromString(data)
    except DecodeError as error:
        text = f"grpc: error unmarshalling request: {error}"
        raise StatusError(Status(Code.INTERNAL, text)) from None


class GatewayTasks:
    """The tasks of a gateway."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Run `work` until it ends, or the gateway closes."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def serve(self, call: Call, work: Coroutine[Any, Any, bytes | None]) -> asyncio.Task[None]:
        """End `call` with the response or error of `work`, which is cancelled with the call."""
        task = self.start(_respond(call, work))
        task.add_done_callback(lambda _: work.close())  # if it was cancelled before it began
        call.on_cancel = task.cancel
        return task

    async def close(self) -> None:
        """Cancel all, and wait until they have ended."""
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)


async def _respond(call: Call, work: Awaitable[bytes | None]) -> None:
    try:
        response = await work
    except Exception as error:  # noqa: BLE001 - the call ends with it
        call.end(_status(error))
    else:
        if response is None:
            call.end()
        else:
            call.reply(response)


def abort(call: Call, error: Exception) -> None:
    """End a call with an error, from outside the task that serves it, and cancel that task."""
    cancel = call.on_cancel
    call.end(_status(error))
    if cancel is not None:
        cancel()


def _status(error: Exception) -> Status:
    if isinstance(error, StatusError | RayconsError):
        return statuses.status_of_error(error)
    _log.error("event=etcd-call-failed", exc_info=error)
    return statuses.custom_status(Code.INTERNAL, "the gateway has failed; see its log")


class RequestStream:
    """The stream of requests of one call, for a coroutine to take; a `RequestListener`."""

    def __init__(self, call: Call, parse: Callable[[bytes], Message]) -> None:
        self._call = call
        self._parse = parse
        self._waiting: list[bytes] = []
        self._size_bytes = 0
        self._paused = self._finished = False
        self._news = asyncio.Event()

    def received(self, message: bytes) -> None:
        self._waiting.append(message)
        self._size_bytes += len(message)
        self._news.set()
        if len(self._waiting) >= _MAX_WAITING or self._size_bytes >= _MAX_WAITING_BYTES:
            self._paused = True
            self._call.pause()

    def finished(self) -> None:
        self._finished = True
        self._news.set()

    async def take(self) -> list[Message]:
        """The next requests, once the client reads the last responses; empty: there are no more."""
        await self._call.drained()
        while not (self._waiting or self._finished):
            self._news.clear()
            await self._news.wait()
        taken, self._waiting, self._size_bytes = self._waiting, [], 0
        if self._paused:
            self._paused = False
            self._call.resume()
        return [*map(self._parse, taken)]
