"""Routes without a store, and a server for them in a thread."""

import asyncio
import contextlib
import queue
import threading
from collections.abc import Callable, Iterator
from typing import Any

import uvloop

from raycons.features.etcd.schema import METHODS, message_class
from raycons.features.etcd.server.contract import Call, Code, HttpPage, Routes, Status, StatusError
from raycons.features.etcd.server.listening import Server, listen

DEADLINE_S = 30
ECHO, HOLD, CHAT, WHO = "/toy/Echo", "/toy/Hold", "/toy/Chat", "/toy/Who"
FAIL, CRASH, ZEROS = "/toy/Fail", "/toy/Crash", "/toy/Zeros"


class RecordingStream:
    """Answers each request with `answer` of it, and notes it."""

    def __init__(
        self, fake_handlers: FakeHandlers, call: Call, answer: Callable[[bytes], bytes] = bytes
    ) -> None:
        self.fake_handlers, self.call, self.answer = fake_handlers, call, answer
        self.ends_with_requests = True
        fake_handlers.hold(call, b"")

    def received(self, message: bytes) -> None:
        self.fake_handlers.seen.append(message)
        if message == b"pause":
            self.call.pause()
        elif message == b"fail":
            raise StatusError(Status(Code.ABORTED, "as asked"))
        else:
            self.call.send(self.answer(message))

    def finished(self) -> None:
        self.fake_handlers.seen.append(b"finished")
        if self.ends_with_requests:
            self.call.end()


class FakeHandlers:
    """Handlers that note what happens to them."""

    def __init__(self) -> None:
        self.seen: list[bytes] = []
        self.held: queue.Queue[Call] = queue.Queue()
        self.cancelled: queue.Queue[Call] = queue.Queue()
        single = {
            ECHO: self.echo,
            HOLD: self.hold,
            WHO: lambda call, _: call.reply(str(call.peer.certified_as).encode()),
            FAIL: lambda call, text: call.end(
                Status(Code.NOT_FOUND, text.decode(errors="replace"))
            ),
            CRASH: lambda call, request: request[len(request)],
            ZEROS: lambda call, size: call.reply(bytes(int(size))),
            METHODS["Put"].path: self.put,
            METHODS["Txn"].path: self.note,
            METHODS["Compact"].path: self.refuse,
            METHODS["Lock"].path: self.hold,
            METHODS["Observe"].path: self.hold,
        }
        streaming = {
            CHAT: lambda call: RecordingStream(self, call),
            METHODS["LeaseKeepAlive"].path: lambda call: RecordingStream(
                self, call, self.keep_alive
            ),
            METHODS["Watch"].path: self.watch,
        }
        self.routes = Routes(single, streaming, {"/health": self.health, "/broken": self.broken})

    def echo(self, call: Call, request: bytes) -> None:
        self.seen.append(request)
        call.reply(request)

    def hold(self, call: Call, request: bytes) -> None:
        call.on_cancel = lambda: self.cancelled.put(call)
        self.held.put(call)

    def note(self, call: Call, request: bytes) -> None:
        self.seen.append(request)
        self.held.put(call)
        call.reply(b"")

    def put(self, call: Call, request: bytes) -> None:
        self.seen.append(request)
        put = message_class("PutRequest").FromString(request)
        previous = {"key": put.key, "value": put.value, "lease": put.lease}
        call.reply(message_class("PutResponse")(prev_kv=previous).SerializeToString())

    def refuse(self, call: Call, request: bytes) -> None:
        code = Code(message_class("CompactionRequest").FromString(request).revision)
        raise StatusError(Status(code, "refused"))

    def keep_alive(self, request: bytes) -> bytes:
        lease = message_class("LeaseId").FromString(request).ID
        return message_class("LeaseResponse")(ID=lease, TTL=5).SerializeToString()

    def watch(self, call: Call) -> RecordingStream:
        chat = RecordingStream(
            self, call, lambda _: message_class("WatchResponse")(created=True).SerializeToString()
        )
        chat.ends_with_requests = False
        return chat

    async def health(self, query: str) -> HttpPage:
        return HttpPage(200, "text/plain", f"well {query}".encode())

    async def broken(self, query: str) -> HttpPage:
        raise RuntimeError("broken")


class RunningServer(FakeHandlers):
    """The fake handlers behind a port."""

    server: Server
    loop: asyncio.AbstractEventLoop

    @property
    def address(self) -> tuple[str, int]:
        return "127.0.0.1", self.server.port

    def wait(self, coroutine: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result(DEADLINE_S)

    def do[T](self, action: Callable[[], T]) -> T:
        """Call a function on the server's loop."""

        async def run() -> T:
            return action()

        return self.wait(run())


LOOPS = {"uvloop": uvloop.new_event_loop, "asyncio": asyncio.SelectorEventLoop}


@contextlib.contextmanager
def running(loop: str = "uvloop", **options: Any) -> Iterator[RunningServer]:
    """A server on loopback. No exception may reach its event loop."""
    fake_handlers, escaped = RunningServer(), list[object]()
    fake_handlers.loop = LOOPS[loop]()
    fake_handlers.loop.set_exception_handler(lambda _, context: escaped.append(context))
    thread = threading.Thread(target=fake_handlers.loop.run_forever, daemon=True)
    thread.start()
    try:
        fake_handlers.server = fake_handlers.wait(
            listen(fake_handlers.routes, "127.0.0.1", 0, **options)
        )
        try:
            yield fake_handlers
        finally:
            fake_handlers.wait(fake_handlers.server.close())
        assert fake_handlers.server.connections == fake_handlers.server._connections.held_bytes == 0
    finally:
        fake_handlers.loop.call_soon_threadsafe(fake_handlers.loop.stop)
        thread.join(DEADLINE_S)
        fake_handlers.loop.close()
    assert not escaped
