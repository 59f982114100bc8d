"""An interrupted first start does not hinder the next one."""

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons.errors import ClusterError, MembersMissing
from raycons.runtime.cluster import hosts, member_actors
from raycons.runtime.cluster.hosts import HostReport, StoreReport, inspect_hosts
from raycons.runtime.cluster.markers import ClusterMarker, write_marker
from raycons.runtime.cluster.member_actors import ClusterSpec, MemberActors
from raycons.runtime.cluster.settings import ClusterSettings, Storage
from raycons.runtime.cluster.supervision import creation, interrupted_start, lost_settings, opening
from raycons.runtime.cluster.supervision.interrupted_start import never_served
from raycons.runtime.cluster.supervision.lost_settings import no_member_started
from raycons.runtime.store import directory
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory, serving_voters

CLUSTER_SPEC = ClusterSpec(name="prod", uuid="u", secret=b"", settings=ClusterSettings(replicas=3))
UNTOLD = HostReport(host="h1", node="n1", hostname="one", root="/data", remembers=True)
UNABLE = HostReport(host="h1", node="n1", hostname="one", root="/data", remembers=False)
TOLD = HostReport(
    host="h1", node="n1", hostname="one", root="/data", marker=ClusterMarker(name="prod", uuid="u")
)
DAMAGED = HostReport(
    host="h1",
    node="n1",
    hostname="one",
    root="/data",
    marker=ClusterMarker(name="prod", problem="it is empty"),
    remembers=True,
)


@pytest.mark.parametrize(
    ("host", "states", "expected"),
    [
        (UNTOLD, {1: "made", 2: "vacant"}, True),
        (UNTOLD, {1: "made", 2: "serving"}, False),
        (UNTOLD, {1: "made", 2: "unreachable"}, False),
        (UNTOLD, {1: "made", 2: "gone"}, True),
        (UNTOLD, {1: "vacant", 2: "gone", 3: "gone"}, False),  # its disk came back empty, perhaps
        (UNTOLD, {1: "vacant"}, False),
        (UNABLE, {1: "made"}, False),  # nobody could be told, so others may have begun
        (UNABLE, {1: "made", 2: "made", 3: "vacant"}, True),
        (UNTOLD, {4: "made"}, False),  # it was to join a cluster that served
        (TOLD, {1: "made", 2: "made", 3: "made"}, True),
        (TOLD, {1: "made", 2: "made", 3: "serving"}, True),
        (TOLD, {1: "made", 2: "made"}, True),  # the third alone is no quorum
        (TOLD, {1: "made"}, False),  # the others may have begun, and be away
        (TOLD, {1: "made", 2: "vacant", 3: "vacant"}, False),  # or have lost their disks
        (TOLD, {1: "made", 2: "serving", 3: "failed"}, False),
        (TOLD, {}, False),
        (DAMAGED, {1: "made"}, False),
    ],
)
def test_only_what_cannot_have_served_is_begun_anew(
    host: HostReport, states: dict[int, str], expected: bool
) -> None:
    assert never_served(CLUSTER_SPEC, states, [host]) is expected


@pytest.mark.parametrize(
    ("host", "begins"), [(UNTOLD, False), (UNABLE, True)], ids=["full-disk", "unable"]
)
def test_no_founder_begins_if_a_reachable_host_could_not_be_marked(
    monkeypatch: pytest.MonkeyPatch, host: HostReport, begins: bool
) -> None:
    # Its member may never begin, while the others serve: alone, it would tell of no cluster.
    begun: list[int] = []

    async def nothing(*asked: object) -> None: ...

    async def begin(self: MemberActors, id: int, *asked: object) -> None:
        begun.append(id)

    async def untold(*asked: object) -> dict[str, str]:
        return {"n1": "no space left"}

    for step in ("spawn", "create_store"):
        monkeypatch.setattr(MemberActors, step, nothing)
    monkeypatch.setattr(MemberActors, "bootstrap", begin)
    monkeypatch.setattr(hosts, "on_every_node", untold)
    monkeypatch.setattr(creation, "discard_cluster", nothing)
    refused = nullcontext() if begins else pytest.raises(ClusterError, match="no space left")
    with refused:
        asyncio.run(creation.create_cluster(CLUSTER_SPEC, [host]))
    assert bool(begun) is begins


def seen(id: int, marker: ClusterMarker | None, *, remembers: bool = True) -> HostReport:
    """A host with the store of a member that never began; its settings are lost."""
    store = StoreReport(path=f"/data/prod/replica-{id}", id=id, uuid="u")
    return HostReport(
        host=f"h{id}",
        node=f"n{id}",
        hostname=f"host-{id}",
        root="/data",
        stores=(store,),
        marker=marker,
        remembers=remembers,
    )


def marked(*ids: int) -> ClusterMarker:
    return ClusterMarker(name="prod", uuid="u", hosts=tuple(f"h{id}" for id in ids))


@pytest.mark.parametrize(
    ("hosts", "unbegun", "expected"),
    [
        ([seen(1, marked(1, 2)), seen(2, marked(1, 2))], [1, 2], True),
        ([seen(1, marked(1, 2)), seen(2, marked(1, 2))], [1], False),  # one cannot be opened
        ([seen(1, marked(1, 2, 3, 4, 5)), seen(2, None)], [1, 2], False),  # three may have served
        ([seen(1, DAMAGED.marker)], [1], False),
        ([seen(1, None), seen(2, None)], [1, 2], True),  # no founder begins before it is marked
        ([seen(1, None, remembers=False)], [1], False),
        ([seen(4, None)], [4], False),  # it was to join a cluster that served, perhaps
    ],
)
def test_founders_whose_number_is_lost_are_looked_for_where_the_marker_says(
    hosts: list[HostReport], unbegun: list[int], expected: bool
) -> None:
    assert no_member_started("u", hosts, unbegun) is expected


@pytest.mark.slow
@pytest.mark.parametrize("others_away", [True, False])
def test_a_start_without_any_settings_clears_no_cluster_that_may_have_served(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, others_away: bool
) -> None:
    # Of five replicas two are here, which never began. The call, which asks for three, would let
    # them be two of three.
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    for id in (1, 2):
        directory.create(tmp_path, cluster_name="prod", cluster_id="u", replica=id)
        (tmp_path / f"prod/replica-{id}/settings.json").write_bytes(b"")
    homes = [directory.host_id(tmp_path), *(["h3", "h4", "h5"] if others_away else [])]
    assert write_marker(ClusterMarker(name="prod", uuid="u").with_hosts(homes)) == ""

    async def on_every_node(function: Any, arguments: Sequence[Any]) -> dict[str, Any]:
        return {"n1": function(*arguments, "n1")}

    async def statuses(self: MemberActors) -> dict[int, dict[str, object]]:
        return {id: {"id": id, "state": "made"} for id in (1, 2)}

    async def nothing(*asked: object) -> None: ...

    async def found_cluster(cluster_spec: ClusterSpec, *asked: object) -> MemberActors:
        return MemberActors(cluster_spec)

    for module in (hosts, lost_settings):
        monkeypatch.setattr(module, "on_every_node", on_every_node)
    monkeypatch.setattr(MemberActors, "statuses", statuses)
    monkeypatch.setattr(member_actors, "_wait_for_names_released", nothing)
    monkeypatch.setattr(opening, "resume_members", nothing)
    monkeypatch.setattr(opening, "create_cluster", found_cluster)

    async def start() -> MemberActors:
        settings = ClusterSettings()
        here = await inspect_hosts("prod", settings)
        return await opening.create_or_resume("prod", settings, here, ())

    if others_away:
        with pytest.raises(
            MembersMissing, match=r"never started serving.*on hosts h3, h4, h5: bring"
        ):
            asyncio.run(start())
        assert (tmp_path / "prod/replica-2").is_dir()
        assert (tmp_path / "prod/cluster.json").is_file()
    else:
        assert asyncio.run(start()).cluster_spec.uuid != "u"
        assert not (tmp_path / "prod").exists()


def test_members_that_begin_during_the_look_at_the_hosts_stay(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    states = iter(["made", "serving"])

    async def statuses(self: MemberActors) -> dict[int, dict[str, object]]:
        state = next(states)
        return {id: {"id": id, "state": state} for id in (1, 2, 3)}

    async def look(*asked: object) -> list[HostReport]:
        return [TOLD]

    async def clear_away(cluster: MemberActors) -> None:
        pytest.fail("it was cleared away")

    monkeypatch.setattr(MemberActors, "statuses", statuses)
    monkeypatch.setattr(interrupted_start, "inspect_hosts", look)
    monkeypatch.setattr(interrupted_start, "discard_cluster", clear_away)
    assert not asyncio.run(interrupted_start.clear_interrupted_start(MemberActors(CLUSTER_SPEC)))


class _Killed(BaseException):
    """Ends a founding as the end of its process does: nothing is cleared away."""


def found_until(
    step: str, cluster_factory: ClusterFactory, storage: Storage, patch: pytest.MonkeyPatch
) -> None:
    """Found the cluster from this process, and end on the way, after its first `step`."""
    settings = ClusterSettings(replicas=3, storage=storage, path=str(cluster_factory.root))
    original = getattr(MemberActors, step)

    async def last(self: MemberActors, id: int, *arguments: object) -> object:
        if id == 1:
            await original(self, id, *arguments)
        raise _Killed

    async def story() -> None:
        hosts = await inspect_hosts(cluster_factory.name, settings)
        cluster_spec = ClusterSpec(
            name=cluster_factory.name, uuid=member_actors.new_uuid(), secret=b"s", settings=settings
        )
        with pytest.raises(_Killed):
            await creation.create_cluster(cluster_spec, hosts)

    with patch.context() as patched:
        patched.setattr(MemberActors, step, last)
        asyncio.run(story())


@pytest.mark.timeout(120)
@pytest.mark.parametrize(
    ("step", "actors_live"),
    [
        ("create_store", True),
        pytest.param("bootstrap", True, marks=pytest.mark.long),
        pytest.param("bootstrap", False, marks=pytest.mark.long),
        pytest.param("create_store", False, marks=pytest.mark.long),
    ],
)
def test_the_next_start_makes_the_cluster(
    cluster_factory: ClusterFactory,
    recordings: Recordings,
    monkeypatch: pytest.MonkeyPatch,
    step: str,
    actors_live: bool,
) -> None:
    found_until(step, cluster_factory, "disk", monkeypatch)
    assert cluster_factory.store(1).is_dir()
    if not actors_live:
        raycons.stop(cluster_factory.name)
    cluster = cluster_factory.start(replicas=3, timeout=30)
    assert serving_voters(cluster.status()) == [1, 2, 3]
    recordings.wrap(cluster.kv()).put("a", b"1")
