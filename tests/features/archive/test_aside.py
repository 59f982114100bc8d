"""Which disks a start sets aside when it finds those of several runs, or cannot see them all."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raycons.errors import MembersMissing
from raycons.features.archive.running import aside
from raycons.features.archive.running import hosts as running
from raycons.runtime.cluster.hosts import HostReport, StoreReport
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.spec import with_run
from raycons.runtime.store import directory


@pytest.mark.parametrize(
    ("serials", "older"),
    [
        ({1: 1, 2: 2}, 1),
        ({1: 3, 2: 2}, 2),  # run 2 never served, and run 3 resumed on the first disks
        ({7: 7, 2: 8}, 7),  # the archive has moved, and counts from 1 again
    ],
)
def test_the_disks_with_the_latest_link_stay(
    serials: dict[int, int], older: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stores, moved = [], []
    for run, serial in serials.items():
        (store := tmp_path / str(run)).mkdir()
        link = Link(url="/a", run=run, token="0", serial=serial, archiver="", max_lag_s=5.0)
        (store / directory.LINK).write_bytes(msgspec.json.encode(link))
        stores.append(StoreReport(path=str(store), uuid=with_run("u", run)))

    async def on_every_node(function: Any, arguments: Any) -> dict[str, Any]:
        return {"n": function(*arguments, "n")}

    async def set_aside(name: str, path: None, uuids: set[str]) -> None:
        moved.extend(uuids)

    monkeypatch.setattr(aside, "on_every_node", on_every_node)
    monkeypatch.setattr(aside, "set_aside", set_aside)
    host = HostReport(host="h", node="n", hostname="h", root="/", stores=tuple(stores))
    asyncio.run(aside.set_aside_older("ml", None, [host]))
    assert moved == [with_run("u", older)]


def test_hosts_and_members_that_do_not_answer_decide_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def look() -> list[HostReport]:
        return [HostReport(host="", node="n", hostname="n", root="", silent=True)]

    async def nothing(*asked: object) -> None: ...

    async def statuses() -> dict[int, dict[str, object]]:
        return {1: {"id": 1, "state": "unreachable"}}

    actors = SimpleNamespace(refresh=nothing, statuses=statuses)
    monkeypatch.setattr(running, "MemberActors", lambda spec: actors)
    monkeypatch.setattr(running, "find_member_actors", nothing)
    request: Any = SimpleNamespace(settings=ClusterSettings(), uuid="u")
    hosts: Any = running.RayHosts("ml", request, SimpleNamespace(), lambda claim: None)
    hosts._look = look
    assert asyncio.run(hosts._lacking(is_patient=False)) is None
    with pytest.raises(MembersMissing, match="are not responding"):
        asyncio.run(hosts._whole(request))
