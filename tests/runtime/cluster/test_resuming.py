"""A start keeps all settings of an existing cluster that it does not name."""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec
import pytest

import raycons
from raycons.consensus.quorum import QuorumSystem
from raycons.errors import ClusterExists
from raycons.features.api.arguments import settings_of_start
from raycons.features.api.quorums import parse_quorums
from raycons.runtime.cluster import hosts
from raycons.runtime.cluster.hosts import HostReport
from raycons.runtime.cluster.markers import ClusterMarker, write_marker
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.supervision import opening
from raycons.runtime.store import directory
from tests.runtime.cluster.cluster_factory import ClusterFactory

FIVE = ClusterSettings(replicas=5, reads="lease", repair_grace_s=7.0)
NOTHING: dict[str, Any] = dict.fromkeys(
    (
        *("replicas", "storage", "protocol", "quorums", "roles", "transport", "reads", "path"),
        *("port_range", "fault_injection", "repair_grace", "raft", "member"),
    )
)


@pytest.fixture
def stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The data root of a cluster of five, which is not the default one."""
    root = tmp_path / "place"
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path / "usual"))
    directory.create(root, cluster_name="prod", cluster_id="u", replica=1)
    (root / "prod/replica-1/settings.json").write_bytes(hosts.encode_settings(FIVE))
    assert write_marker(ClusterMarker(name="prod", uuid="u", path=str(root))) == ""

    async def resume_members(actors: MemberActors, reports: Sequence[HostReport]) -> None: ...

    async def on_every_node(function: Any, arguments: Sequence[Any]) -> dict[str, Any]:
        return {"n1": function(*arguments, "n1")}

    async def clear_unfinished(*asked: Any) -> bool:
        return False

    monkeypatch.setattr(opening, "resume_members", resume_members)
    monkeypatch.setattr(opening, "clear_interrupted_start", clear_unfinished)
    monkeypatch.setattr(hosts, "on_every_node", on_every_node)
    return root


def resume(**arguments: Any) -> ClusterSettings:
    """The settings of "prod" after a start with these arguments."""
    settings, asked = settings_of_start(**NOTHING | arguments)

    async def story() -> MemberActors:
        reports = await hosts.inspect_hosts("prod", settings)
        return await opening.create_or_resume("prod", settings, reports, asked)

    return asyncio.run(story()).cluster_spec.settings


def test_a_start_without_settings_takes_what_there_is(stopped: Path) -> None:
    settings = resume()
    assert (settings.replicas, settings.reads, settings.repair_grace_s) == (5, "lease", 7.0)
    assert settings.path == str(stopped)


@pytest.mark.slow
def test_the_default_window_of_an_earlier_release_grows_but_a_chosen_one_does_not(
    stopped: Path,
) -> None:
    file = stopped / "prod/replica-1/settings.json"
    fixed = raycons.RaftSettings(election_timeout_s=2.0, max_inflight_messages=8)
    file.write_bytes(msgspec.json.encode(ClusterSettings(raft=fixed)))  # as 0.10.0 wrote it
    assert resume().raft == raycons.RaftSettings(election_timeout_s=2.0)
    file.write_bytes(hosts.encode_settings(resume(raft=fixed)))
    assert resume().raft == fixed
    file.write_bytes(msgspec.json.format(file.read_bytes()))  # as an editor may leave it
    assert resume().raft == fixed


def test_requested_settings_are_adopted_or_refused(stopped: Path) -> None:
    settings = resume(repair_grace=9.0, transport="actor")
    assert (settings.replicas, settings.repair_grace_s, settings.transport) == (5, 9.0, "actor")
    assert settings.raft.election_timeout_s > FIVE.raft.election_timeout_s  # actor calls are slower
    with pytest.raises(ClusterExists) as refused:
        resume(replicas=3, storage="disk")
    assert "with other settings: replicas is 5, asked for 3; omit" in str(refused.value)


@pytest.mark.parametrize(
    ("quorums", "replicas"),
    [
        (parse_quorums("prepare=4,accept=2", None), 5),
        (parse_quorums("grid=2x3", None), 6),
        (
            parse_quorums("prepare=3,accept=2", None),
            None,
        ),  # of three, or of the four that there are
        (parse_quorums("majority", None), None),
    ],
)
def test_quorums_say_of_how_many_replicas_they_are(
    quorums: QuorumSystem, replicas: int | None
) -> None:
    chosen: dict[str, Any] = {"protocol": "multipaxos", "quorums": quorums}
    settings, asked = settings_of_start(**NOTHING | chosen)
    assert settings.replicas == (replicas or 3)
    assert ("replicas" in asked) is (replicas is not None)


def test_a_running_cluster_is_found_without_its_settings(cluster_factory: ClusterFactory) -> None:
    first = cluster_factory.start(replicas=1, storage="memory", reads="lease")
    with raycons.start(cluster_factory.name) as again:
        assert again.uuid == first.uuid
        assert again.status().reads == "lease"
