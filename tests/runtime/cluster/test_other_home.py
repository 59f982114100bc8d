"""The running Ray has another RAYCONS_HOME than the program."""

import asyncio
import warnings
from pathlib import Path

import pytest

from raycons.errors import ClusterExists
from raycons.runtime.cluster import lifecycle
from raycons.runtime.cluster.hosts import HostReport
from raycons.runtime.cluster.lifecycle import _check_own_home, _warn_of_other_root
from raycons.runtime.cluster.markers import ClusterMarker, write_marker
from raycons.runtime.cluster.settings import ClusterSettings


class Method:
    """A method of an actor that always has the same answer."""

    def __init__(self, answer: object) -> None:
        self._answer = answer

    async def remote(self, *_: object) -> object:
        return self._answer


class Answering:
    """A supervisor that keeps its data in a place."""

    def __init__(self, root: str) -> None:
        self.default_root = Method(root)
        self.__ray_call__ = Method("/theirs")


def test_a_home_that_is_not_used_is_said(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("RAYCONS_HOME", "/mine")
    with pytest.warns(UserWarning, match="/mine is not used.* 'prod' is in /theirs"):
        asyncio.run(_warn_of_other_root("prod", Answering("/theirs")))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        asyncio.run(_warn_of_other_root("prod", Answering("/mine")))
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("RAYCONS_HOME", "mine")  # as only former releases took it
        asyncio.run(_warn_of_other_root("prod", Answering(str(tmp_path / "mine"))))


@pytest.mark.parametrize("uuid", [None, "another", "own"])
def test_a_start_is_refused_if_ray_lacks_the_cluster_in_the_own_home(
    uuid: str | None, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    async def inspect_hosts(*_: object) -> list[HostReport]:
        marker = ClusterMarker(name="prod", uuid=uuid) if uuid else None
        return [HostReport(host="h", node="n", hostname="h", root="/theirs", marker=marker)]

    def check(name: str, path: str | None = None) -> None:
        asyncio.run(_check_own_home(name, ClusterSettings(path=path), Answering("/theirs")))

    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path))
    monkeypatch.setattr(lifecycle, "inspect_hosts", inspect_hosts)
    write_marker(ClusterMarker(name="prod", uuid="own"))
    check("new")
    check("prod", path="/chosen")
    if uuid == "own":
        check("prod")
    else:
        with pytest.raises(ClusterExists, match=f"/theirs: start Ray with RAYCONS_HOME={tmp_path}"):
            check("prod")
