"""A warning if the running Ray has another RAYCONS_HOME than the program."""

import asyncio
import warnings
from pathlib import Path

import pytest

from raycons.runtime.cluster.lifecycle import _warn_of_other_root


class Method:
    """A method of an actor that always has the same answer."""

    def __init__(self, answer: object) -> None:
        self._answer = answer

    async def remote(self, *_: object) -> object:
        return self._answer


class Answering:
    """A supervisor that keeps its data in a place."""

    def __init__(self, root: str, *, tells: bool = True) -> None:
        self.default_root = Method(root)
        self.__ray_call__ = Method(tells)


def test_a_home_that_is_not_used_is_said(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("RAYCONS_HOME", "/mine")
    with pytest.warns(UserWarning, match="/mine is not used.* 'prod' is in /theirs"):
        asyncio.run(_warn_of_other_root("prod", Answering("/theirs")))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        asyncio.run(_warn_of_other_root("prod", Answering("/mine")))
        asyncio.run(_warn_of_other_root("prod", Answering("/theirs", tells=False)))  # older
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("RAYCONS_HOME", "mine")  # as only former releases took it
        asyncio.run(_warn_of_other_root("prod", Answering(str(tmp_path / "mine"))))
