"""Plain reads and writes do not touch the keys of durable actors, steps and transactions."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from raycons.errors import BadArgument
from raycons.features.kv.handle import AsyncKv
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.contract import VERSION
from tests.runtime.client.cluster import ADDRESSES, Cluster

INTERNAL = [b"raycons/actors/till/fields/cash", b"raycons/once/load"]
NEW = b"raycons/once/new"


def with_kv(use: Callable[[AsyncKv[bytes]], Coroutine[Any, Any, None]]) -> None:
    async def main() -> None:
        cluster = Cluster()
        cluster.version = VERSION
        client = AsyncClient(cluster.transport, ADDRESSES)
        kv = AsyncKv(client)
        for key in (b"a", *INTERNAL, b"raycons0", b"z"):
            await kv.put(key, b"1")  # as a program does that imports a copy
        await use(kv)
        await client.close()

    asyncio.run(main())


async def keys(kv: AsyncKv[bytes]) -> list[bytes]:
    return [entry.key for entry in await kv.range(prefix=b"")]


def test_text_never_names_an_internal_key_to_change() -> None:
    async def use(kv: AsyncKv[bytes]) -> None:
        own = INTERNAL[0].decode()
        for change in (
            lambda: kv.put(own, b""),
            lambda: kv.append(own, b""),
            lambda: kv.add(own),
            lambda: kv.compare_and_swap(own, expect=None, value=b""),
            lambda: kv.delete(own),
            lambda: kv.delete_range(prefix="raycons/actors/"),
            lambda: kv.delete_range(start="raycons/", end="raycons/z"),
            lambda: kv.txn().then(kv.op.put(own, b"")).commit(),
        ):
            with pytest.raises(BadArgument, match="belongs to raycons"):
                await change()
        assert await kv.get(own) == b"1"

    with_kv(use)


@pytest.mark.parametrize(
    ("bounds", "deleted", "left"),
    [
        ({"prefix": ""}, 3, []),
        ({"prefix": b"r"}, 1, [b"a", b"z"]),
        ({"start": "b"}, 2, [b"a"]),
        ({"end": "raycons/p"}, 1, [b"raycons0", b"z"]),
        ({"start": "raycons/p"}, 2, [b"a"]),
        ({"start": "raycons0", "end": "raycons0"}, 0, [b"a", b"raycons0", b"z"]),
    ],
)
def test_a_deleted_range_leaves_the_internal_keys_in_it(
    bounds: dict[str, Any], deleted: int, left: list[bytes]
) -> None:
    async def use(kv: AsyncKv[bytes]) -> None:
        assert await kv.delete_range(**bounds) == deleted
        assert await keys(kv) == sorted(left + INTERNAL)

    async def use_transaction(kv: AsyncKv[bytes]) -> None:
        txn = kv.txn().then(kv.op.delete_range(**bounds), kv.op.get("a"), kv.op.put(NEW, b""))
        done = await txn.commit()
        assert done.results[0] == deleted
        assert done.results[2] == done.revision
        assert await keys(kv) == sorted([*left, *INTERNAL, NEW])

    with_kv(use)
    with_kv(use_transaction)


@pytest.mark.parametrize("descending", [False, True])
@pytest.mark.parametrize(
    ("bounds", "shown"),
    [
        ({}, [b"a", b"raycons0", b"z"]),
        ({"prefix": ""}, [b"a", b"raycons0", b"z"]),
        ({"prefix": b""}, [b"a", *INTERNAL, b"raycons0", b"z"]),
        ({"prefix": b"r"}, [b"raycons0"]),
        ({"end": "raycons/p"}, [b"a"]),
        ({"end": "raycons0"}, [b"a"]),
        ({"start": "raycons/b"}, [b"raycons0", b"z"]),
        ({"prefix": "raycons/"}, INTERNAL),
        ({"start": "raycons/b", "end": "raycons/p"}, INTERNAL[1:]),
    ],
)
def test_a_range_has_internal_keys_only_if_it_asks_for_them(
    bounds: dict[str, Any], shown: list[bytes], descending: bool
) -> None:
    asked, expected = bounds | {"descending": descending}, sorted(shown, reverse=descending)

    async def use(kv: AsyncKv[bytes]) -> None:
        assert [entry.key async for entry in kv.scan(**asked, page=1)] == expected
        for limit in range(4):
            done = await kv.txn().then(kv.op.range(**asked, limit=limit)).commit()
            results: list[Any] = [await kv.range(**asked, limit=limit), *done.results]
            for found in results:
                assert [entry.key for entry in found] == expected[: limit or None]
                assert (found.count, found.more) == (len(shown), 0 < limit < len(shown))

    with_kv(use)


def test_a_watch_has_internal_keys_only_if_it_asks_for_them() -> None:
    async def use(kv: AsyncKv[bytes]) -> None:
        done = await kv.txn().then(kv.op.put("b", b""), kv.op.put(NEW, b"")).commit()
        watch = kv.watch(after=0)
        changes = [await anext(watch) for _ in range(4)]
        assert [each.key for each in changes] == [b"a", b"raycons0", b"z", b"b"]
        assert changes[-1].last
        assert watch.revision == done.revision
        assert (await anext(kv.watch("raycons/", after=0))).key == INTERNAL[0]

    with_kv(use)


def test_bytes_name_internal_keys() -> None:
    async def use(kv: AsyncKv[bytes]) -> None:
        assert await kv.delete_range(prefix=b"raycons/") == 2
        assert await keys(kv) == [b"a", b"raycons0", b"z"]

    with_kv(use)
