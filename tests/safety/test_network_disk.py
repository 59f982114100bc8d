"""The setting that allows network file systems applies to every check of a member's store."""

from pathlib import Path

import pytest

from raycons.errors import StoreError
from raycons.lab.bench.harness.scratch import file_system
from raycons.runtime.cluster.hosts import look_here
from raycons.runtime.store import directory, filesystem

from .local_cluster import local_cluster, run_async


@pytest.mark.slow
def test_an_override_in_the_environment_reaches_all_of_a_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = file_system(tmp_path.resolve())
    monkeypatch.setattr(filesystem, "NETWORK_FILE_SYSTEMS", frozenset({here}))
    root = tmp_path / "host-1"

    async def refused() -> None:
        async with local_cluster(tmp_path) as members:
            with pytest.raises(StoreError, match="RAYCONS_ALLOW_NETWORK_FILE_SYSTEM=1"):
                await members.open(1).create_store()

    async def made_and_opened_again() -> None:
        async with local_cluster(tmp_path) as members:
            await members.bootstrap([1])
            await members.stop(1)
            await members.reopen(1)

    assert "RAYCONS_ALLOW_NETWORK_FILE_SYSTEM=1" in look_here("prod", str(root), "n").problem
    run_async(refused)
    monkeypatch.setenv("RAYCONS_ALLOW_NETWORK_FILE_SYSTEM", "1")
    assert look_here("prod", str(root), "n").problem == ""
    run_async(made_and_opened_again)
    monkeypatch.delenv("RAYCONS_ALLOW_NETWORK_FILE_SYSTEM")
    with pytest.raises(StoreError, match=f"other hosts may write to .{here}"):
        directory.open(root, "prod", 1)
