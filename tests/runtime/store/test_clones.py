"""Hosts created from one image get different host ids, unless they hold stores."""

import shutil
from pathlib import Path

import pytest

from raycons.runtime.store import directory
from raycons.runtime.store.clones import has_stores, host_id_location, renew_host_id
from raycons.runtime.store.host import host_id


def test_a_copy_is_distinguished_from_its_original_and_gets_its_own_id(tmp_path: Path) -> None:
    original, copy = tmp_path / "original", tmp_path / "copy"
    shared = host_id(original)
    shutil.copytree(original, copy)
    assert host_id(copy) == shared
    assert host_id_location(copy) != host_id_location(original) == host_id_location(original)

    own = renew_host_id(copy, shared)
    assert own == host_id(copy) != shared
    assert renew_host_id(copy, shared) == own  # who comes late changes nothing
    assert host_id(original) == shared
    assert [path.name for path in copy.iterdir()] == ["host-id"]


@pytest.mark.slow
def test_a_machine_that_holds_a_store_keeps_its_id(tmp_path: Path) -> None:
    assert not has_stores(tmp_path)
    made = directory.create(tmp_path, cluster_name="prod", cluster_id="u", replica=1)
    assert has_stores(tmp_path)
    assert renew_host_id(tmp_path, made.host) == made.host
