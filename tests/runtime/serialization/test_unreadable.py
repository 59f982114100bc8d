"""A value that another program wrote in another format ends nobody who follows many keys."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.unreadable import TolerantCodec, Unreadable
from raycons.runtime.state_machines.kv.formats import ALL_OPERATIONS
from tests.runtime.client.cluster import ADDRESSES, Cluster

Read = Callable[[AsyncKv[Any]], Coroutine[Any, Any, Any]]


def with_foreign_value(use: Callable[[AsyncClient], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        cluster = Cluster()
        cluster.version = ALL_OPERATIONS
        client = AsyncClient(cluster.transport, ADDRESSES)
        config: AsyncKv[Any] = AsyncKv(client, "json")
        await config.put("config/batch", 32)
        await AsyncKv(client).put("config/model", b"large")  # as `raycons kv put` does
        await config.put("config/rate", 10)
        await use(client)
        await client.close()

    asyncio.run(main())


READS: list[Read] = [
    lambda kv: kv.get("config/model"),
    lambda kv: kv.get_entry("config/model"),
    lambda kv: kv.range(prefix="config/"),
    lambda kv: anext(aiter(kv.scan("config/m"))),
    lambda kv: kv.txn().then(kv.op.range(prefix="config/")).commit(),
]


@pytest.mark.parametrize("read", READS)
def test_the_error_names_the_key(read: Read) -> None:
    async def use(client: AsyncClient) -> None:
        with pytest.raises(BadArgument, match=r"config/model. cannot be read: .*not json"):
            await read(AsyncKv(client, "json"))

    with_foreign_value(use)


def test_a_follower_can_go_on() -> None:
    async def use(client: AsyncClient) -> None:
        config: AsyncKv[Any] = AsyncKv(client, TolerantCodec("json"))
        batch, model, rate = (entry.value for entry in await config.range(prefix="config/"))
        assert (batch, rate) == (32, 10)
        assert isinstance(model, Unreadable)
        assert model.data == b"large"
        assert "not json" in repr(model)
        assert await config.compare_and_swap("config/model", expect=model, value="large")
        assert await config.get("config/model") == "large"

    with_foreign_value(use)


def test_a_watch_goes_on_after_the_error() -> None:
    async def use(client: AsyncClient) -> None:
        watch = AsyncKv[Any](client, "json").watch("config/", after=0)
        assert (await anext(watch)).value == 32
        with pytest.raises(BadArgument, match="value of 'config/model' cannot be read"):
            await anext(watch)
        assert (await anext(watch)).value == 10

    with_foreign_value(use)


def test_an_error_of_the_users_own_codec_stays_as_it_is() -> None:
    class Numbers:
        name = "numbers"
        canonical = True

        def encode(self, value: int) -> bytes:
            return b"%d" % value

        def decode(self, data: bytes) -> int:
            return int(data)

    async def use(client: AsyncClient) -> None:
        with pytest.raises(ValueError, match="invalid literal") as caught:
            await AsyncKv(client, Numbers()).get("config/model")
        assert caught.value.__notes__ == ["while decoding the value of 'config/model'"]

    with_foreign_value(use)
