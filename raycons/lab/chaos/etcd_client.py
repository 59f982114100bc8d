"""A client of a cluster's etcd gateways, on grpcio, with the errors that a history needs.

A request had no effect if it was never sent, or if the gateway says that there is no leader or that
it has too many requests. After any other error its outcome is unknown. No write is repeated.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Any

from raycons.errors import BadArgument, OutcomeUnknown, RayconsError, Unavailable
from raycons.features.etcd.schema import METHODS, Message, message_class

CALL_TIMEOUT_S = 10.0  # longer than a gateway waits for the cluster
ANSWER_TIMEOUT_S = 2.0  # for a gateway to show that it serves again

# The texts of etcd, as its clients know them: those of the gateway are under test.
WITHOUT_EFFECT = ("etcdserver: no leader", "etcdserver: too many requests")

_OPTIONS = (
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.max_receive_message_length", -1),
)


def check_grpc() -> None:
    """Raise BadArgument if grpcio is missing; only some extras of Ray bring it."""
    try:
        import grpc  # noqa: F401
    except ImportError:
        raise BadArgument("--etcd needs a gRPC client: pip install grpcio") from None


def error_for(text: str) -> RayconsError:
    """The exception for a call that ended with this text.

    >>> [type(error_for(f"etcdserver: {it}")).__name__ for it in ("no leader", "request timed out")]
    ['Unavailable', 'OutcomeUnknown']
    """
    return Unavailable(text) if text in WITHOUT_EFFECT else OutcomeUnknown(text)


class _GatewayChannel:
    """The connection to one gateway, which grpcio opens again when it breaks."""

    def __init__(self, url: str) -> None:
        import grpc

        self.calls = 0  # in progress
        self.channel = grpc.aio.insecure_channel(url.removeprefix("http://"), _OPTIONS)

    def is_open(self) -> bool:
        return bool(self.channel.get_state(try_to_connect=True).name == "READY")

    async def call(self, name: str, timeout_s: float, fields: dict[str, Any]) -> Message:
        import grpc

        method = METHODS[name]
        request = method.request(**fields).SerializeToString()
        self.calls += 1
        try:
            answer = await self.channel.unary_unary(method.path)(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            raise error_for(error.details() or error.code().name) from None
        finally:
            self.calls -= 1
        return method.response.FromString(answer)


class EtcdClient:
    """Has the methods that `Recorder.wrap` records; each call may go to another gateway."""

    def __init__(self) -> None:
        self._lines: dict[str, _GatewayChannel] = {}

    async def add_gateways(self, urls: Iterable[str]) -> str:
        """Use these gateways too, from now on; returns why one does not serve, or ""."""
        for url in urls:
            if url not in self._lines:
                self._lines[url] = _GatewayChannel(url)
            try:
                await self._lines[url].call("Range", ANSWER_TIMEOUT_S, {"key": b"\0"})
            except RayconsError as error:
                return f"{url} is not serving: {error}"
        return ""

    async def aclose(self) -> None:
        for line in self._lines.values():
            await line.channel.close()

    def _pick_channel(self) -> _GatewayChannel:
        """One with the fewest calls, so that a silent gateway does not hold up all clients."""
        lines = [line for line in self._lines.values() if line.is_open()]
        if not lines:
            raise Unavailable("no gateway accepts connections")
        return min(lines, key=lambda line: (line.calls, random.random()))

    async def _call(self, name: str, **fields: Any) -> Message:
        return await self._pick_channel().call(name, CALL_TIMEOUT_S, fields)

    async def revision(self) -> int:
        return int((await self._call("Range", key=b"\0")).header.revision)

    async def get(self, key: str) -> bytes | None:
        """The value of a key, from a linearizable read."""
        found = await self._call("Range", key=key.encode())
        return bytes(found.kvs[0].value) if found.kvs else None

    async def put(self, key: str, value: bytes) -> None:
        await self._call("Put", key=key.encode(), value=value)

    async def put_all(self, pairs: Sequence[tuple[str, bytes]]) -> int:
        """Set keys in one transaction; returns its revision."""
        done = await self._call("Txn", success=[_put(*pair) for pair in pairs])
        return int(done.header.revision)

    async def delete(self, key: str) -> bool:
        """Delete a key; returns whether it existed."""
        return bool((await self._call("DeleteRange", key=key.encode())).deleted)

    async def compare_and_swap(self, key: str, *, expect: bytes | None, value: bytes) -> bool:
        """Set a key if it has the expected value; None: if it is absent."""
        has = {"target": "VALUE", "value": expect}
        wanted = has if expect is not None else {"target": "VERSION", "version": 0}
        compare = message_class("Compare")(key=key.encode(), **wanted)
        done = await self._call("Txn", compare=[compare], success=[_put(key, value)])
        return bool(done.succeeded)

    async def append(self, key: str, value: bytes) -> None:
        """Append by a read and a swap, because etcd has no such operation."""
        while True:
            try:
                before = await self.get(key)
            except OutcomeUnknown as error:
                raise Unavailable(str(error)) from None  # nothing was written yet
            if await self.compare_and_swap(key, expect=before, value=(before or b"") + value):
                return

    async def watch(self, start: str, end: str, revision: int) -> AsyncIterator[Message]:
        """The responses of one watch from `revision` on, until its gateway fails or has no leader.

        Raises Unavailable if it cannot begin.
        """
        import grpc

        method = METHODS["Watch"]
        wanted = {"key": start.encode(), "range_end": end.encode(), "start_revision": revision}
        call = self._pick_channel().channel.stream_stream(method.path)(
            metadata=(("hasleader", "true"),)
        )
        try:
            await call.write(method.request(create_request=wanted).SerializeToString())
            async for answer in call:
                yield method.response.FromString(answer)
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:  # the latter: before the write
            return
        finally:
            call.cancel()


def _put(key: str, value: bytes) -> dict[str, Any]:
    return {"request_put": {"key": key.encode(), "value": value}}
