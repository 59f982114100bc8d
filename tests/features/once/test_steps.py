"""A step's result counts despite faults, on a cluster in one process."""

# ruff: noqa: F811 - fixtures

import asyncio
from dataclasses import dataclass
from datetime import date
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import msgspec
import numpy
import pytest

from raycons.errors import BadArgument
from raycons.features.kv.handle import AsyncKv
from raycons.features.locks.handles import AsyncLock
from raycons.features.once import handle
from raycons.features.once.arguments import digest_arguments
from raycons.features.once.handle import AsyncOnce, StepCall, StepResultStore, step_lock
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv.coordination import RevokeLease
from tests.features.queues.test_work_queues import Office, in_an_office, office  # noqa: F401
from tests.runtime.client.cluster import ADDRESSES, Cluster
from tests.work import counted_calls


def test_a_finished_step_does_not_run_again_though_another_program_had_begun_it() -> None:
    runs: list[int] = []

    async def attempt(*, taken: bool) -> None:
        cluster = Cluster()
        cluster.version = 3
        client, other = (AsyncClient(cluster.transport, ADDRESSES) for _ in range(2))

        async def step() -> int:
            runs.append(1)
            (lease,) = cluster.key_value._leases._leases
            cluster.index += 1
            end = msgspec.msgpack.encode((RevokeLease(lease),))
            cluster.key_value.apply(Command(cluster.index, 1, cluster.index, 3, end))
            if taken:  # by a program that stores no result
                async with AsyncLock(other.coordinator.claim_session, "a", step_lock("a")):
                    pass
            return 7

        assert await asyncio.wait_for(AsyncOnce(client)("a", step), 20.0) == 7
        assert await asyncio.wait_for(AsyncOnce(other)("a", step), 20.0) == 7
        await client.close()
        await other.close()

    asyncio.run(attempt(taken=False))
    asyncio.run(attempt(taken=True))
    assert len(runs) == 2


def test_a_large_result_that_is_stored_again_stays_readable() -> None:
    """As after a write with an unknown outcome: others may have used the result by then."""

    async def store_twice() -> None:
        cluster = Cluster()
        cluster.version = 3
        client = AsyncClient(
            cluster.transport, ADDRESSES, settings=ClientSettings(max_value_bytes=2000)
        )
        results, kv, result = StepResultStore(client), AsyncKv(client, "bytes"), bytes(5000)
        lock = AsyncLock(client.coordinator.claim_session, "a", step_lock("a"))
        async with lock:
            for token in 1, 50, 6:  # of programs that died
                await kv.put(b"raycons/once/a/%d/0" % token, b"a part")
            await results.store("a", StepCall(bytes, {}), result, lock, 5)
            assert len(await kv.range(prefix="raycons/once/a/", keys_only=True)) == 3
            dies = mock.patch.object(handle, "put_parts", side_effect=asyncio.CancelledError)
            with dies, pytest.raises(asyncio.CancelledError):
                await results.store("a", StepCall(bytes, {}), result, lock, 5)
        found = await results.find("a", StepCall(bytes, {}))
        assert found is not None
        assert found.value() == result
        await client.close()

    asyncio.run(store_twice())


@dataclass
class Settings:
    rate: float


def train(first: Any = None, **more: Any) -> str:
    if isinstance(first, list):
        first.append("changed by the step")
    return "trained"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("stored", "other"),
    [
        (0.1, 0.001),
        (1, True),
        ("1", 1),
        ({"rates": [0.1]}, {"rates": [0.1, 0.2]}),
        (numpy.float64(0.1), numpy.float64(0.2)),
        (numpy.zeros(2), numpy.ones(2)),
        (Path("a"), Path("b")),
        (date(2026, 1, 1), date(2026, 1, 2)),
        (Settings(0.1), Settings(0.2)),
    ],
)
@in_an_office
async def test_a_step_refuses_other_plain_arguments(
    office: Office, stored: Any, other: Any
) -> None:
    once = AsyncOnce(office.connect())
    assert await once("a", train, stored) == await once("a", train, first=stored)
    await once("b", partial(train, stored))
    for name, *call in ("a", train, other), ("a", train), ("b", partial(train, other)):
        with pytest.raises(BadArgument, match=rf"argument 1: .*once\.delete\('{name}'\)"):
            await once(name, *call)
    with pytest.raises(BadArgument, match="argument epochs"):
        await once("a", train, stored, epochs=2)


@in_an_office
async def test_a_rerun_passes_although_a_step_has_changed_its_argument(office: Office) -> None:
    def grow(rows: list[str]) -> None:
        rows.append("more")

    once = AsyncOnce(office.connect())
    for rows in ["row"], ["row"]:
        for name in "abc":
            await once(name, grow, rows)
    with pytest.raises(BadArgument, match="argument 1"):
        await once("c", grow, ["other"])


@in_an_office
async def test_a_step_compares_no_objects_and_nothing_of_an_old_record(office: Office) -> None:
    client = office.connect()
    once, cycle = AsyncOnce(client), list[Any]()
    cycle.append(cycle)
    for trials in [], [], [object()], cycle:  # as the Optuna guide passes them
        assert await once("a", train, trials) == "trained"
    kv = AsyncKv(client, "bytes")
    record = msgspec.msgpack.decode(await kv.get(b"raycons/once/a"))
    await kv.put(b"raycons/once/a", msgspec.msgpack.encode(record[:5]))
    assert await once("a", train, 0.1) == "trained"


def test_the_stored_digests_of_arguments_never_change() -> None:
    value = {"b": {"x", "y", 1.5}, "a": [None, 2, b"", Path("a")]}
    assert digest_arguments(train, [value], {})["1"].hex() == "402619059985b85a"


def test_fractions_that_round_to_the_same_float_differ() -> None:
    first, second = (digest_arguments(train, [Fraction(2**60 + n)], {}) for n in (0, 1))
    assert first != second


def test_a_long_list_is_digested_without_a_call_per_item() -> None:
    values = [*range(5000), "a", 0.5, None]
    with counted_calls() as calls:
        digests = digest_arguments(train, [values], {})
    assert calls.count < 500
    assert digests == digest_arguments(train, [(numpy.int64(0), *values[1:])], {})
    assert digests != digest_arguments(train, [[-1, *values[1:]]], {})
