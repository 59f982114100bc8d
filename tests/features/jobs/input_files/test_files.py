"""Folders and buckets are listed and read by the same rules."""

import asyncio
import gzip
import io
import os
import pickle
import threading
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import raycons
from raycons.errors import BadArgument, FileChanged, FileUnreachable
from raycons.features.buckets.stores import open_store
from raycons.features.jobs.input_files.tables.formats import list_tables
from raycons.features.jobs.input_files.tables.reading import plan_reading
from tests.features.archive.conftest import minio  # noqa: F401
from tests.features.archive.minio import MinIO
from tests.features.jobs.input_files.tables import read, write


class Place(NamedTuple):
    root: str
    put: Callable[[str, bytes], object]
    delete: Callable[[str], object]

    def names(self, *patterns: str) -> list[str]:
        found = raycons.files([f"{self.root}/{each}" for each in patterns])
        return [each.path.removeprefix(f"{self.root}/") for each in found]


class Rules:
    """What holds in both places."""

    def test_patterns_folders_files_and_lists(self, place: Place) -> None:
        data = ["_DSC1.jpg", "a.pdf", "b.PDF", "x/c.pdf", "x/y/d.pdf", "x/y/e.txt", "xy/f.pdf"]
        hidden = [".a.pdf", "_SUCCESS", "a.pdf.crc", "_temporary/g.pdf", "x/.git/h.pdf"]
        for name in data + hidden:
            place.put(name, b"1")
        assert place.names("") == place.names("**") == data
        assert place.names("*.pdf") == place.names("[ab].???") == ["a.pdf", "b.PDF"]
        assert place.names("**/*.pdf") == ["a.pdf", "b.PDF", "x/c.pdf", "x/y/d.pdf", "xy/f.pdf"]
        assert place.names("*/*.pdf") == ["x/c.pdf", "xy/f.pdf"]
        assert place.names("x") == place.names("x/y/", "x/c.pdf", "x/**/d.*") == data[3:6]
        assert place.names("_temporary", ".*.pdf", "_SUCCESS") == [hidden[0], hidden[1], hidden[3]]
        for nothing in ("*.png", "missing", "x/c", "missing/**/*.pdf"):
            with pytest.raises(BadArgument, match=f"no file matches {place.root}"):
                place.names("a.pdf", nothing)
        found = raycons.files(f"{place.root}/x/**/*.pdf")
        others = ["x/out/1.pdf", "x/out/1.parquet", "x/_out/1.pdf", "xy/1.pdf"]
        assert [found.matches(f"{place.root}/{each}") for each in others] == [
            True,
            False,
            False,
            False,
        ]

    def test_names_are_taken_literally_first(self, place: Place) -> None:
        names = [
            "100% ü+ä #1?.txt",
            "a%20b.txt",
            "empty",
            "photos [2026]/a.txt",
            "report [final].txt",
        ]
        for name in names:
            place.put(name, b"" if name == "empty" else name.encode())
        assert place.names("") == place.names(*names) == names
        assert place.names("photos [2026]") == place.names("photos [2026]/*.txt") == [names[3]]
        assert [each.read_text() or "empty" for each in raycons.files(place.root)] == names

    def test_a_file_can_seek_and_have_a_path(self, place: Place) -> None:
        packed, content = io.BytesIO(), os.urandom(3 << 20)
        with zipfile.ZipFile(packed, "w") as archive:
            archive.writestr("large", content)
        place.put("a.zip", packed.getvalue())
        [file] = pickle.loads(pickle.dumps(raycons.files(place.root)))
        assert file == raycons.files(file.path)[0]
        with file.open() as stream:
            assert zipfile.ZipFile(stream).read("large") == content
        with file.as_local() as path:
            assert path.endswith("/a.zip") and Path(path).read_bytes() == file.read_bytes()
        assert os.path.exists(path) == file.is_local
        if file.is_local:
            assert Path(file).stat().st_size == file.size
        else:
            with pytest.raises(NotImplementedError, match=r"file\.open\(\)"):
                Path(file)

    @pytest.mark.parametrize("later", [b"b" * (3 << 20), b"short"], ids=["same size", "shorter"])
    def test_no_byte_of_another_version_is_read(self, place: Place, later: bytes) -> None:
        place.put("a", b"a" * (3 << 20))
        if place.root.startswith("/"):
            os.utime(f"{place.root}/a", (1, 1))  # the clock of a file system is coarse
        [file] = raycons.files(place.root)
        with file.open() as stream:
            assert stream.read(2) == b"aa"
            place.put("a", later)
            with pytest.raises(FileChanged, match=file.path):
                stream.read()
        place.delete("a")
        with pytest.raises(FileChanged, match="deleted"):
            file.read_bytes()

    def test_tables_are_read_and_a_change_is_no_damage(self, place: Place) -> None:
        rows = [{"n": n} for n in range(20_000)]
        parquet = io.BytesIO()
        pq.write_table(pa.Table.from_pylist(rows), parquet)
        text = "".join(f"{n}\n" for n in ["n", *range(20_000)]).encode()
        contents = {"a.parquet": parquet.getvalue(), "a.csv": text, "a.csv.gz": gzip.compress(text)}
        for name, content in (
            contents | {"a.csv.zst": pa.compress(text, "zstd", asbytes=True)}
        ).items():
            place.put(name, content)
            inputs = raycons.files(f"{place.root}/{name}")
            plan = plan_reading(inputs, shards=3)
            assert read(inputs, plan=plan) == rows
            place.put(name, content + b"\n")
            with pytest.raises(FileChanged):
                read(inputs, plan=plan)


class TestFolder(Rules):
    @pytest.fixture
    def place(self, tmp_path: Path) -> Place:
        return Place(
            str(tmp_path),
            lambda name, content: write(tmp_path / name, content),
            lambda name: (tmp_path / name).unlink(),
        )


class TestBucket(Rules):
    @pytest.fixture
    def place(self, minio: MinIO, monkeypatch: pytest.MonkeyPatch) -> Place:  # noqa: F811
        url = minio.use(monkeypatch)
        store = open_store(url)
        return Place(url, store.put, store.delete)

    def test_a_bucket_that_refuses_is_not_empty(
        self, place: Place, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        url = place.root
        place.put("a", b"1")
        [file] = raycons.files(url)
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "a wrong one")
        with pytest.raises(FileUnreachable, match="SignatureDoesNotMatch"):
            raycons.files(f"{url}/*")
        with pytest.raises(FileUnreachable, match="SignatureDoesNotMatch"):
            file.read_bytes()

    def test_a_lakehouse_table_needs_the_list_of_its_files(self, place: Place) -> None:
        for kind, log in (("Delta", "_delta_log/0.json"), ("Iceberg", "metadata/1.metadata.json")):
            data = f"{kind}/data/y=1/a.parquet"
            for name in (data, f"{kind}/{log}"):
                place.put(name, b"1")
            with pytest.raises(BadArgument, match=f"is an? {kind} .* its current files"):
                list_tables(f"{place.root}/{kind}")
            assert len(list_tables([f"{place.root}/{data}"])) == 1

    def test_the_markers_of_folders_are_no_files(self, place: Place) -> None:
        import boto3

        url = place.root
        _, _, bucket, prefix = url.split("/", 3)
        client = boto3.Session().client("s3")
        for name in ("", "empty/", "x/", "x/y/", "x/y/a"):
            client.put_object(Bucket=bucket, Key=f"{prefix}/{name}")
        assert [each.path for each in raycons.files(url)] == [f"{url}/x/y/a"]


def test_relative_paths_and_links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write(tmp_path / "real/a", "1")
    (tmp_path / "in").mkdir()
    for name, target in (("linked", "real"), ("up", "in"), ("broken", "gone")):
        (tmp_path / "in" / name).symlink_to(tmp_path / target)
    os.mkfifo(tmp_path / "in/pipe")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(FileUnreachable, match=r"in/broken is a broken link to .*gone"):
        raycons.files("in")
    os.unlink("in/broken")
    assert [each.path for each in raycons.files(Path("in"))] == [f"{tmp_path}/in/linked/a"]
    assert list(asyncio.run(raycons.aio.files("in"))) == list(raycons.files("in"))
    with pytest.raises(BadArgument, match="contains only other files, such as linked/a"):
        raycons.files("in/*.pdf")


def test_a_link_to_what_is_listed_anyway_adds_nothing(tmp_path: Path) -> None:
    for name in ("in/d/a", "outside/b"):
        write(tmp_path / name, "1")
    links = {"current": "d", "latest": "d", "newest": "d/a", "x": "../outside", "y": "../outside"}
    for name, target in links.items():
        (tmp_path / "in" / name).symlink_to(target)
    (root := tmp_path / "mount").symlink_to("in")
    for source in (root, root / "*/*"):
        assert [each.path for each in raycons.files(source)] == [f"{root}/d/a", f"{root}/x/b"]
    assert [each.path for each in raycons.files(root / "l*/*")] == [f"{root}/latest/a"]


@pytest.mark.parametrize("source", ["", [], None, [7], b"in", "ftp://host/a", "s3://", "s3://*/a"])
def test_what_names_no_files_is_refused(source: Any) -> None:
    with pytest.raises(BadArgument, match="expected a pattern"):
        raycons.files(source)


def test_a_listing_ends_at_its_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "a.txt").touch()
    assert len(raycons.files(tmp_path, timeout=60)) == 1
    with pytest.raises(BadArgument):
        raycons.files(tmp_path / "b.txt", timeout=60)
    mounted = threading.Event()
    monkeypatch.setattr(
        "raycons.features.jobs.input_files.folders.find", lambda _: mounted.wait(60) and None
    )
    with pytest.raises(FileUnreachable, match=r"timeout=0\.01 s"):
        asyncio.run(raycons.aio.files(tmp_path, timeout=0.01))
    mounted.set()
