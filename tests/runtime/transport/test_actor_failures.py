"""An actor channel reconnects after any call that Ray cannot submit, and no task dies unnoticed."""

import asyncio
import gc
from collections.abc import Callable
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from ray.exceptions import ObjectStoreFullError

from raycons.runtime.client.discovery import Discovery
from raycons.runtime.cluster.supervision.supervising import SupervisorLoop
from raycons.runtime.transport.actor import ActorClientTransport
from raycons.runtime.transport.actor_channel import Reply, encode_reply
from raycons.runtime.transport.settings import TransportSettings
from tests.runtime.transport.test_actor import ANYWHERE, SUPPORT, load_support
from tests.runtime.transport.test_fallback import Scene, turns

ERRORS = [
    ObjectStoreFullError("the store is full"),
    ConnectionError("Ray Client has lost its server"),
    Exception("Ray Client is not connected"),
]


class Member:
    """An actor's handle that cannot submit one call. It holds all calls but hellos for ever."""

    def __init__(self, failing: str, error: Exception, reply: Reply) -> None:
        self.payloads: asyncio.Queue[bytes] = asyncio.Queue()
        self._failing, self._error, self._reply = failing, error, encode_reply(reply)
        self.exchange = self._method(self._exchange)

    def resolve(self, id: int) -> Member:
        self._fail_once("resolve")
        return self

    def _method(self, remote: Callable[..., Any]) -> Any:
        return SimpleNamespace(options=lambda **_: SimpleNamespace(remote=remote))

    def _exchange(self, token: bytes, greeting: bytes, payload: bytes) -> Any:
        if b"message" not in payload:
            return self._submit("listen" if payload else "hello")
        answer = self._submit("push")
        self.payloads.put_nowait(payload)
        return answer

    def _submit(self, call: str) -> Any:
        self._fail_once(call)
        answer = asyncio.get_running_loop().create_future()
        if call == "hello":
            answer.set_result(self._reply)
        return answer

    def _fail_once(self, call: str) -> None:
        if call == self._failing:
            self._failing = ""
            raise self._error


@pytest.mark.slow
@pytest.mark.parametrize("failing", ["resolve", "hello", "listen", "push"])
@pytest.mark.parametrize("error", ERRORS, ids=lambda error: type(error).__name__)
def test_a_channel_reconnects_after_a_call_that_cannot_be_submitted(
    error: Exception, failing: str
) -> None:
    support = load_support(SUPPORT)
    complaints: list[Any] = []

    async def scenario() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, it: complaints.append(it))
        factory, told = support.TransportFactory(), support.Recorder()
        member = Member(failing, error, Reply(factory.greeting(1, 1), "", b"", duplex=True))
        client = ActorClientTransport(
            factory.greeting(0, 0),
            told,
            factory.codec,
            resolve=member.resolve,
            random=Random(0),
            settings=TransportSettings(first_backoff_s=0.001, max_backoff_s=0.01),
        )
        client.update_addresses({1: ANYWHERE})
        if failing == "push":
            await told.until_named("connected")
            client.send(1, (8, b"lost message"))
        await told.until_named("lost")
        await told.until_named("connected", 2 if failing in ("listen", "push") else 1)
        client.send(1, (8, b"later message"))
        assert b"later message" in await member.payloads.get()
        await client.close()

    asyncio.run(asyncio.wait_for(scenario(), 5))
    gc.collect(0)
    assert complaints == []


async def fail(*_: object) -> Any:
    raise KeyError("unforeseen")


async def supervise(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SupervisorLoop, "_supervise", fail)
    SupervisorLoop("prod")


async def search(monkeypatch: pytest.MonkeyPatch) -> None:
    unused: Any = None
    Discovery(fail, unused, unused, unused, unused).start()


async def fall_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Scene, "_until_running", fail)
    Scene()


@pytest.mark.parametrize("start", [supervise, search, fall_back])
def test_the_death_of_a_background_task_is_logged(
    start: Any, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario() -> None:
        await start(monkeypatch)
        await turns()

    asyncio.run(scenario())
    assert "event=task-died" in caplog.text
    assert "unforeseen" in caplog.text
