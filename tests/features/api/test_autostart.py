"""Programs start again with their cluster; those that cannot are named, and tried again."""

import asyncio
from collections import Counter
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
import ray

import raycons
from raycons.errors import PythonMismatch
from raycons.features import autostart
from raycons.features.autostart import PAUSED, Autostart, load_starter, program_key
from raycons.features.kv.handle import AsyncKv
from raycons.features.transactions.resolver import run_resolver
from raycons.runtime.client.names import unquoted
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.serialization.pickles import dumps, dumps_by_value
from tests.runtime.client.cluster import ADDRESSES, Cluster

MISSING = b"cmissing\nstart\n."  # pickled by a program that had a module of this name


def test_programs_start_in_the_cluster_that_stores_them() -> None:
    class Till: ...

    # As in a cluster that was restored from a backup of "prod" under the name "copy".
    till = raycons.durable(Till).options(name="till", cluster="prod")
    start: Any = load_starter("copy", dumps(till._find_again))
    assert start.__self__.__durable__ == (0, {"name": "till", "cluster": "copy"})
    resolver: Any = load_starter("copy", dumps(partial(run_resolver, "prod")))
    assert (resolver.func, resolver.args) == (run_resolver, ("copy",))


@pytest.mark.parametrize("suffix", [b"", PAUSED])
def test_the_class_of_another_python_is_not_loaded(
    monkeypatch: pytest.MonkeyPatch, suffix: bytes
) -> None:
    class Till: ...

    stored = dumps_by_value(raycons.durable(Till).options(name="till")._find_again) + suffix
    monkeypatch.setattr("raycons.runtime.serialization.bytecode.PYTHON", "3.99")
    with pytest.raises(PythonMismatch, match=r"cannot run in Python 3\.99: start .* remote"):
        load_starter("prod", stored)


def test_programs_are_tried_until_they_start_or_are_deleted(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    tries: Counter[str] = Counter()

    def call(cluster: str, name: str, function: bytes) -> None:
        name = unquoted(name.removeprefix(autostart.ROOT))
        tries[name] += 1
        if name == "deleted" or (name.endswith("late") and tries[name] < 3):
            load_starter(cluster, function)

    def remote(function: Any) -> Any:
        task = SimpleNamespace(remote=partial(asyncio.to_thread, function))
        return SimpleNamespace(options=lambda **_: task)

    monkeypatch.setattr(ray, "remote", remote)
    monkeypatch.setattr(autostart, "_call", call)
    monkeypatch.setattr(autostart, "FIRST_RETRY_S", 0.001)

    async def main() -> None:
        client = AsyncClient(Cluster().transport, ADDRESSES)
        kv, reviving = AsyncKv(client), Autostart("prod")
        for name in ("raycons/late", "late", "deleted", "till"):
            await kv.put(program_key(name), MISSING)
        await kv.put(program_key("copied"), MISSING + PAUSED)
        reviving.follow(client)
        async with asyncio.timeout(20):
            while tries["deleted"] < 4:  # noqa: ASYNC110
                await asyncio.sleep(0.001)
            await kv.delete(program_key("deleted"))
            assert reviving._task is not None
            await reviving._task
        await client.close()

    asyncio.run(main())
    del tries["deleted"]
    assert tries == {"raycons/late": 3, "late": 3, "till": 1}
    assert "name=raycons/revive/late error=ModuleNotFoundError" in caplog.text
