"""`raycons status --archive` reads an archive without a Ray, also one of the first release."""

import asyncio
import json
import shutil
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from raycons.cli import archive_status, session
from raycons.cli.clusters import status
from raycons.errors import ArchiveError, ClusterNotFound
from raycons.features.archive.core import format
from raycons.features.archive.core.chain import obsolete
from raycons.features.archive.core.contract import Listed
from raycons.features.archive.core.format import BatchSummary, Heartbeat, Summary, encode_json
from raycons.features.archive.core.status import StoredStatus, read_status
from raycons.features.archive.running import summaries
from raycons.features.archive.running.summaries import Summaries
from raycons.features.archive.running.tasks import Tasks
from raycons.features.archive.stores.folder import Folder
from raycons.features.buckets.stores import open_store
from raycons.runtime.client.shell import AsyncClient
from tests.features.archive.minio import MinIO
from tests.features.archive.test_format import SAMPLE
from tests.features.jobs.maps.in_memory import create_batch, in_memory_client, run_all

EMBED = BatchSummary(name="[b]\x1b", state="unfinished", done=1200, failed=3, total=2000)


@pytest.fixture
def archive(tmp_path: Path) -> Path:
    return Path(shutil.copytree(SAMPLE, tmp_path / "ml"))


def shown(archive: Path | str, *more: str, code: int = 0) -> str:
    arguments = ["--archive", str(archive), *more]
    done = CliRunner().invoke(status, arguments, standalone_mode=False, catch_exceptions=False)
    assert done.return_value == code
    return " ".join(done.stdout.split())


class Later(Tasks):
    """Long after the sample was written; it does not sleep."""

    def date(self) -> float:
        return 4e9

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(0)


def read(archive: Path, runtime: Tasks | None = None, **named: Any) -> StoredStatus:
    return asyncio.run(read_status(Folder(str(archive)), runtime or Later(), **named))


def test_the_first_format_is_shown_and_not_touched(archive: Path) -> None:
    def times() -> dict[Path, int]:
        return {each: each.stat().st_mtime_ns for each in (archive, *archive.rglob("*"))}

    before, files = times(), [each for each in archive.rglob("*") if each.is_file()]
    said = json.loads(shown(archive, "--format", "json"))
    assert (said["run"], said["owner"], said["batches"], said["trouble"]) == (
        2,
        "stopped",
        None,
        "",
    )
    assert said["size_bytes"] == sum(each.stat().st_size for each in files)
    assert said["written_at"] >= said["data_at"] > 0
    assert "has no summary of its jobs" in shown(archive)
    assert times() == before


def test_batches_are_shown_as_text_and_a_damaged_summary_is_passed_over(archive: Path) -> None:
    (archive / format.summary_name(1)).write_bytes(encode_json(Summary(time.time(), 3, (EMBED,))))
    (archive / format.summary_name(2)).write_bytes(b"{")
    text = shown(archive)
    assert all(each in text for each in ("[b]\\x1b", "1,200", "2,000", "and 2 more jobs"))


def test_the_owner_lives_while_it_writes(archive: Path) -> None:
    heartbeat = archive / format.heartbeat_name(2)
    heartbeat.write_bytes(encode_json(Heartbeat(Later().date() - 10)))
    assert read(archive).owner == "running"
    assert read(archive, is_dead=lambda claim: True).owner == "dead"
    heartbeat.write_bytes(encode_json(Heartbeat(Later().date() - 30)))
    assert read(archive).owner == "silent"

    class Writing(Later):
        async def sleep(self, seconds: float) -> None:
            (archive / format.part_name(2, 60, 1, 0)).write_bytes(b"of a long snapshot")

    assert read(archive, Writing()).owner == "running"


@pytest.mark.parametrize(
    ("change", "words"), [({"destroyed": True}, "was destroyed"), ({"moved_to": "/b"}, "to /b")]
)
def test_the_end_of_an_archive_is_named(archive: Path, change: dict[str, Any], words: str) -> None:
    claim = format.decode_claim((archive / format.claim_name(2)).read_bytes(), "", 2)
    (archive / format.claim_name(3)).write_bytes(encode_json(replace(claim, run=3, **change)))
    assert words in shown(archive)


def test_what_is_missing_is_named(archive: Path) -> None:
    (archive / format.segment_name(1, 35, 39)).unlink()
    assert "entry 35 is missing" in shown(archive, code=1)
    with pytest.raises(ArchiveError, match="not 'other'"):
        shown(archive, "--name", "other")
    with pytest.raises(ArchiveError, match="there is no archive"):
        shown(archive.parent / "mistyped")
    assert [*archive.parent.iterdir()] == [archive]


def test_an_archive_in_a_bucket_is_shown_as_in_a_folder(
    archive: Path, minio: MinIO, monkeypatch: pytest.MonkeyPatch
) -> None:
    (archive / format.summary_name(2)).write_bytes(encode_json(Summary(time.time(), 1, (EMBED,))))
    store = open_store(url := minio.use(monkeypatch))
    for file in filter(Path.is_file, archive.rglob("*")):
        store.put(str(file.relative_to(archive)), file.read_bytes())
    before = store.list().collect()
    said, expected = (
        json.loads(shown(place, "--format", "json", "--timeout", "120")) for place in (url, archive)
    )
    assert said == expected | {"url": url} and said["batches"]
    assert store.list().collect() == before


@pytest.mark.parametrize("form", ["json", "table"])
def test_a_watch_outlasts_an_outage(
    archive: Path, form: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    away = archive.with_name("away")

    def come_back() -> None:
        (away / format.summary_name(2)).write_bytes(encode_json(Summary(0.0, 1, (EMBED,))))
        away.rename(archive)

    def interrupt() -> None:
        raise KeyboardInterrupt

    steps = iter([lambda: archive.rename(away), come_back, interrupt])
    clock = SimpleNamespace(time=time.time, sleep=lambda _: next(steps)())
    monkeypatch.setattr(archive_status, "time", clock)
    done = CliRunner().invoke(status, ["--archive", str(archive), "--watch", "--format", form])
    assert "unfinished" in done.stdout and "Aborted" in done.stderr
    if form == "json":
        assert len(done.stdout.splitlines()) == 2 and "there is no archive" in done.stderr


def test_a_command_without_its_cluster_advises_the_look_that_claims_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def connect(name: str, timeout: float) -> None:
        raise ClusterNotFound("it does not run")

    monkeypatch.setattr("raycons.connect", connect)
    monkeypatch.setattr("raycons.clusters", lambda timeout: [])
    monkeypatch.setattr(session, "configure_ray", lambda: None)
    monkeypatch.setenv("RAYCONS_ARCHIVE", "s3://bucket/ml")
    with pytest.raises(ClusterNotFound, match="status --archive"), session.connected("ml"):
        pass


def test_it_reads_one_object_with_data_however_many_there_are(
    archive: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    names, get = list[str](), Folder.get
    monkeypatch.setattr(Folder, "get", lambda self, name: names.append(name) or get(self, name))
    read(archive)
    assert [each for each in names if "-" in each] == [format.segment_name(2, 43, 52)]


def test_a_snapshot_makes_only_the_summaries_of_earlier_runs_obsolete() -> None:
    objects = format.objects_of_runs(Listed(format.summary_name(run), 1) for run in (1, 2))
    assert obsolete(objects, 2, 50) == [format.summary_name(1)]


class FakeWriter:
    superseded, complete_at, archived = "", 0.0, format.Position(1, 1, None)

    def __init__(self) -> None:
        self.written: list[Summary] = []

    async def write_summary(self, summary: Summary) -> None:
        self.written.append(summary)


def test_a_summary_is_written_when_the_archive_has_its_results_and_only_if_it_is_new() -> None:
    writer: Any = FakeWriter()
    counts: list[int] = []

    class Watching(Tasks):
        async def sleep(self, seconds: float) -> None:
            counts.append(len(writer.written))
            writer.archived = replace(writer.archived, index=len(counts) + 1)
            if seconds == summaries.LOOK_S and len(counts) > 1:
                writer.complete_at = self.now()
            writer.superseded = "enough" * (len(counts) > 6)

    async def keep_writing(client: AsyncClient) -> None:
        await Summaries(client, writer, Watching()).keep_writing()

    with in_memory_client() as client:
        run_all(client, create_batch(client, "a", int, ["1", "two"]), 2)
        create_batch(client, "b", int, ["1"])
        client.run(keep_writing)
    assert counts[:3] == [0, 0, 1]
    (summary,) = writer.written
    assert [(it.name, it.state, it.done, it.failed) for it in summary.batches] == [
        ("b", "unfinished", 0, 0),
        ("a", "finished", 1, 1),
    ]
