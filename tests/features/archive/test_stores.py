"""A folder and a real S3 server keep the contract of a bucket, and name what is wrong."""

import asyncio
import os
import socket
from pathlib import Path

import pytest

from raycons.errors import ArchiveError
from raycons.features.archive.core.claims import read_claims
from raycons.features.archive.core.contract import Listed
from raycons.features.archive.stores import folder, open_bucket
from raycons.runtime.system.disks import Mount
from tests.features.archive.minio import MinIO


@pytest.fixture(params=["folder", "s3"])
def url(
    processes: None, request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> str:
    if request.param == "folder":
        return str(tmp_path / "ml")
    return str(request.getfixturevalue("minio").use(monkeypatch))


@pytest.mark.usefixtures("processes")
def test_objects_are_written_listed_read_and_deleted(url: str) -> None:
    async def use() -> None:
        bucket, beside = open_bucket(url), open_bucket(f"{url}2")
        assert (await bucket.list(), await bucket.get("claims/1")) == ([], None)
        assert await beside.create("claims/1", b"another archive")
        assert await bucket.create("claims/1", b"first")
        assert not await bucket.create("claims/1", b"second")
        for name, content in (("1/a", b"old"), ("1/a", b"new"), ("10/b", b"")):
            await bucket.put(name, content)
        assert await bucket.list("1") == [Listed("1/a", 3)]
        bucket.prefetch(sorted(await bucket.list()))
        assert [await bucket.get(name) for name in ("1/a", "10/b")] == [b"new", b""]
        await bucket.delete(["1/a", "1/gone", "10/b"])
        assert await bucket.list() == [Listed("claims/1", 5)]
        assert await bucket.get("claims/1") == b"first"

    asyncio.run(use())


def test_of_writers_that_race_for_a_name_one_wins(url: str) -> None:
    async def race(name: str) -> None:
        bucket = open_bucket(url)
        writes = (bucket.create(name, b"%d" % writer) for writer in range(6))
        outcomes = await asyncio.gather(*writes, return_exceptions=True)
        assert all(isinstance(each, bool | ArchiveError) for each in outcomes)  # a reset, at worst
        assert outcomes.count(True) == 1
        assert await bucket.get(name) == b"%d" % outcomes.index(True)

    for number in range(5):
        asyncio.run(race(f"claims/{number}"))


def error_of(url: str) -> str:
    with pytest.raises(ArchiveError) as raised:
        asyncio.run(read_claims(open_bucket(url)))
    return str(raised.value)


def test_what_keeps_s3_from_answering_is_named(
    minio: MinIO, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = minio.use(monkeypatch)
    assert "NoSuchBucket" in error_of("s3://mistyped/ml")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "a wrong secret")
    said = error_of(url)
    assert "SignatureDoesNotMatch" in said and "a wrong secret" not in said
    with pytest.raises(ArchiveError):  # 403, which must not count as "no successor"
        asyncio.run(open_bucket(url).get("claims/000002"))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{closed.getsockname()[1]}")
        assert "error sending request" in error_of(url)


def test_credentials_and_the_endpoint_may_be_in_a_profile(
    minio: MinIO, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = minio.use(monkeypatch)
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL"):
        monkeypatch.delenv(name)
    (tmp_path / "config").write_text(
        f"[profile ml]\naws_access_key_id = {minio.key}\naws_secret_access_key = {minio.secret}\n"
        f"endpoint_url = {minio.endpoint}\n"
    )
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "none"))
    monkeypatch.setenv("AWS_PROFILE", "ml")
    bucket = open_bucket(url)
    assert bucket._store.config["endpoint"] == minio.endpoint  # before any request
    assert asyncio.run(bucket.create("claims/1", b""))


def test_a_folder_without_its_parent_is_no_empty_archive(tmp_path: Path) -> None:
    assert "is its volume mounted?" in error_of(str(tmp_path / "volume" / "ml"))
    assert not (tmp_path / "volume").exists()


def test_a_folder_that_has_vanished_is_not_made_again_by_a_segment(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match="No such file"):
        asyncio.run(open_bucket(str(tmp_path / "ml")).put("000001/log-1-2", b""))


def test_a_mount_point_without_its_volume_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "fstab").write_text(f"# none\nserver:/export {tmp_path}/nfs nfs4 nofail 0 0\n")
    (tmp_path / "nfs").mkdir()
    monkeypatch.setattr(folder, "FSTAB", tmp_path / "fstab")
    assert "is not mounted" in error_of(str(tmp_path / "nfs" / "ml"))
    monkeypatch.setattr(folder, "mount_of", lambda path: Mount(tmp_path / "nfs", "nfs4"))
    open_bucket(str(tmp_path / "nfs" / "ml"))


def test_a_bucket_that_is_mounted_as_a_folder_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(folder, "mount_of", lambda path: Mount(tmp_path, "fuse.gcsfuse"))
    assert "such as s3://" in error_of(str(tmp_path / "ml"))


def test_each_look_at_a_folder_changes_it_first_so_that_nfs_asks_its_server(tmp_path: Path) -> None:
    bucket, claims = open_bucket(str(tmp_path / "ml")), tmp_path / "ml" / "claims"
    asyncio.run(bucket.create("claims/000001", b""))
    for look in (lambda: bucket.get("claims/000002"), lambda: bucket.list("claims")):
        os.utime(claims, (0, 0))
        asyncio.run(look())
        assert claims.stat().st_mtime > 0


def test_an_object_and_its_name_are_synced_before_the_write_returns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced, sync = set[int](), os.fsync
    monkeypatch.setattr(os, "fsync", lambda file: (synced.add(os.fstat(file).st_ino), sync(file)))
    bucket = open_bucket(str(tmp_path / "ml"))
    for write, name in ((bucket.create, "claims/000001"), (bucket.put, "000001/log-1-2")):
        synced.clear()
        asyncio.run(write(name, b"content"))
        file = tmp_path / "ml" / name
        assert {each.stat().st_ino for each in (file, *file.parents[:2])} <= synced
