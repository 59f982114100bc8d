"""A folder and a bucket keep the contract of a `Store`."""

import os
from pathlib import Path

import pytest

from raycons.errors import OutputUnreachable
from raycons.features.jobs.map_batches.core.contract import Overtaken, Store
from raycons.features.jobs.map_batches.output import folder, open_output
from tests.features.archive.conftest import minio  # noqa: F401
from tests.features.archive.minio import MinIO


@pytest.fixture
def in_folder(tmp_path: Path) -> Store:
    store = open_output(str(tmp_path / "new/out")).store
    store.make()
    return store


@pytest.fixture
def in_bucket(minio: MinIO, monkeypatch: pytest.MonkeyPatch) -> Store:  # noqa: F811
    return open_output(f"{minio.use(monkeypatch)}/day=1 [all]").store


def write(store: Store, name: str, content: bytes, tag: str = "") -> None:
    with store.stage("_parts/a", lambda sink: sink.write(content)) as staged:
        if tag:
            staged.replace(name, tag)
        else:
            staged.create(name)


def read(store: Store, name: str) -> bytes:
    with store.open(name) as (stream, tag):
        assert "/" in name or tag == store.list()[name]
        return stream.read()


def check_contract(store: Store) -> None:
    assert not store.walk("_parts") and store.list().keys() <= {"_parts"}
    with pytest.raises(FileNotFoundError):
        read(store, "größe.parquet")
    write(store, "größe.parquet", b"first")
    with pytest.raises(Overtaken):
        write(store, "größe.parquet", b"late")
    tag = store.list()["größe.parquet"]
    write(store, "größe.parquet", b"second", tag)
    with pytest.raises(Overtaken):
        write(store, "größe.parquet", b"late", tag)
    assert read(store, "größe.parquet") == b"second"

    write(store, "_parts/a/größe.part", b"part")
    write(store, "_failed/a.jsonl", b"failed")
    assert store.walk("_parts") == ["_parts/a/größe.part"] and store.list()["_failed"] == ""
    assert read(store, "_parts/a/größe.part") == b"part"
    for _ in range(2):
        store.copy("größe.parquet", "_replaced/1/größe")
    assert store.sizes("_replaced") == {"_replaced/1/größe": 6}
    assert read(store, "_replaced/1/größe") == b"second"
    store.delete(["_replaced/1/größe"])
    with pytest.raises(Overtaken):
        store.copy("_replaced/1/größe", "_parts/a/gone.part")

    tag = store.list()["größe.parquet"]
    store.delete(["absent", "größe.parquet", "_parts/a/größe.part", "_failed/a.jsonl"])
    store.delete([])
    with pytest.raises(Overtaken):
        write(store, "größe.parquet", b"late", tag)
    assert not store.walk("_parts") and store.list().keys() <= {"_parts", "_replaced"}


def test_a_folder_keeps_the_contract(in_folder: Store) -> None:
    check_contract(in_folder)


@pytest.mark.parametrize("limit", ["", "SMALL_BYTES", "MAX_REQUEST_BYTES"])
def test_a_bucket_keeps_the_contract_for_files_of_each_size(
    in_bucket: Store, limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in {"SMALL_BYTES", limit} if limit else ():
        monkeypatch.setattr(f"raycons.features.jobs.map_batches.output.bucket.{name}", 1)
    check_contract(in_bucket)


def test_a_bucket_that_refuses_is_out_of_reach(
    minio: MinIO,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    url = minio.use(monkeypatch)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "another one")
    store = open_output(url).store
    with pytest.raises(OutputUnreachable, match="cannot be listed: SignatureDoesNotMatch"):
        store.list()
    with pytest.raises(OutputUnreachable, match="cannot be written"):
        write(store, "a", b"a")


def test_a_staged_file_that_was_deleted_gets_no_name(in_folder: Store) -> None:
    with in_folder.stage("_parts/a", lambda sink: sink.write(b"old")) as staged:
        in_folder.delete(in_folder.walk("_parts"))
        with pytest.raises(Overtaken):
            staged.create("a")


def test_of_two_who_have_compared_the_tag_only_one_replaces_the_file(
    in_folder: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sleep_after_the_look(stat: os.stat_result) -> str:
        monkeypatch.undo()
        write(in_folder, "a", b"awake", tag)
        return tag

    write(in_folder, "a", b"first")
    tag = in_folder.list()["a"]
    monkeypatch.setattr(folder, "_tag", sleep_after_the_look)
    with pytest.raises(Overtaken):
        write(in_folder, "a", b"asleep", tag)
    assert read(in_folder, "a") == b"awake"


def test_a_worker_never_creates_the_folder(tmp_path: Path) -> None:
    with pytest.raises(OutputUnreachable, match="cannot be written"):
        write(open_output(str(tmp_path / "unmounted")).store, "a", b"a")
    assert not [*tmp_path.iterdir()]
