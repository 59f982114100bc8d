"""A store reserves space on its disk, and releases it when little is left."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from raycons.runtime.store.free_space import MIB, SpaceLevel, SpaceReserve


def test_the_reserve_is_let_go_when_room_is_short_and_taken_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    free_mib = 10_000

    def statvfs(path: Path) -> SimpleNamespace:
        return SimpleNamespace(f_frsize=MIB, f_blocks=20_000, f_bavail=free_mib)

    monkeypatch.setattr(os, "statvfs", statvfs)
    reserve, file = SpaceReserve(tmp_path), tmp_path / "reserve"
    assert reserve.check_free_space() is SpaceLevel.ENOUGH
    assert file.stat().st_blocks * 512 >= reserve.bytes == 32 * MIB
    free_mib = 400
    assert reserve.check_free_space() is SpaceLevel.SCARCE
    assert file.exists()
    free_mib = 255
    assert reserve.check_free_space() is SpaceLevel.NONE
    assert file.exists()  # for when another program takes the rest
    free_mib = 0
    assert reserve.check_free_space() is SpaceLevel.NONE
    assert not file.exists()
    free_mib = 256 + 32  # as much as it takes, and no more
    assert reserve.check_free_space() is SpaceLevel.NONE
    assert not file.exists()
    free_mib = 400
    assert reserve.check_free_space() is SpaceLevel.SCARCE
    assert file.exists()
