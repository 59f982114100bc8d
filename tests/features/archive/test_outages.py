"""A bucket that is busy, silent or full: a start waits for it, and the cause is named."""

import asyncio
import errno
import os
from collections.abc import Coroutine
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raycons.errors import ArchiveError, ArchiveHeld
from raycons.features.archive.core import claims, format, takeover
from raycons.features.archive.core.contract import Listed, Unreachable
from raycons.features.archive.core.retrying import Retrying
from raycons.features.archive.core.writer import Sizes, Writer
from raycons.features.archive.stores import cloud, open_bucket
from tests.features.archive.mock_server import Exchange, MockServer

S3 = "s3://bucket/ml"
SAMPLE = (Path(__file__).parent / "format-1/claims/000002").read_bytes()
OWNER = format.decode_claim(SAMPLE, S3, 2)


class World:
    """A `Runtime` in virtual time, and a bucket that is away between two moments."""

    url, server = S3, "AWS"

    def __init__(self, away: tuple[float, float] = (0, 0)) -> None:
        self.time, self.away = 0.0, away
        self.failure: ArchiveError = Unreachable("SlowDown")

    def now(self) -> float:
        return self.time

    date = now

    def random(self) -> int:
        return 1

    async def sleep(self, seconds: float) -> None:
        self.time += seconds

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        work.close()

    async def get(self, name: str) -> bytes | None:
        if self.away[0] <= self.time < self.away[1]:
            raise self.failure
        return None

    async def create(self, name: str, content: bytes) -> bool:
        return not await self.get(name)

    async def list(self, folder: str = "") -> list[Listed]:
        return []


def test_a_start_repeats_a_request_until_its_timeout_and_no_longer() -> None:
    world = World(away=(0, 59))
    assert asyncio.run(Retrying(world, world, 60).get("key")) is None
    world = World(away=(0, 1000))
    with pytest.raises(ArchiveError, match="SlowDown; gave up starting after 60 s") as raised:
        asyncio.run(claims.write_claim(Retrying(world, world, 60), OWNER))  # it repeats, too
    assert isinstance(raised.value, TimeoutError) and world.time == 60


def test_neither_a_refusal_nor_a_request_after_the_start_is_repeated() -> None:
    world = World(away=(0, 1000))
    stopped = Retrying(world, world, 60)
    stopped.stop()
    with pytest.raises(Unreachable):
        asyncio.run(stopped.get("key"))
    world.failure = ArchiveError("AccessDenied")
    with pytest.raises(ArchiveError, match="AccessDenied"):
        asyncio.run(Retrying(world, world, 60).get("key"))
    assert world.time == 0


def test_an_outage_does_not_count_as_the_silence_of_the_owner() -> None:
    world = World(away=(2, 40))
    with pytest.raises(ArchiveHeld):
        asyncio.run(claims.wait_for_turn(Retrying(world, world, 60), OWNER, world, 60, id))


@pytest.mark.parametrize(
    ("status", "is_repeated"), [(503, True), (500, True), (429, True), (0, True), (403, False)]
)
def test_which_failures_are_worth_repeating(
    server: MockServer, status: int, is_repeated: bool
) -> None:
    server.answer = lambda each: status and each.refuse(status, "Code")  # 0: it hangs up
    bucket = open_bucket(S3)
    for request in (bucket.get("key"), bucket.put("key", b""), bucket.list()):
        with pytest.raises(ArchiveError) as raised:
            asyncio.run(request)
        assert isinstance(raised.value, Unreachable) == is_repeated


def test_a_silent_connection_is_given_up(
    server: MockServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    bucket, server.answer = open_bucket(S3), Exchange.hang
    monkeypatch.setattr(cloud, "STALL_S", 0.02)
    for request in (bucket.get("key"), bucket.create("key", b""), bucket.list()):
        with pytest.raises(Unreachable, match="has not answered"):
            asyncio.run(request)


def serve_in_pieces(each: Exchange, content: bytes, tag: str) -> None:
    """Send four bytes of what is asked for, and no more."""
    if each.headers["If-Match"] not in (None, tag):
        return each.refuse(412, "PreconditionFailed")
    start, size = int((each.headers["Range"] or "bytes=0-")[6:].partition("-")[0]), len(content)
    rest = {
        "content_length": str(size - start),
        "content_range": f"bytes {start}-{size - 1}/{size}",
    }
    return each.reply(206 if start else 200, content[start : start + 4], etag=tag, **rest)


@pytest.mark.parametrize("stalls", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_download_goes_on_where_it_broke_off(
    server: MockServer, monkeypatch: pytest.MonkeyPatch, stalls: bool
) -> None:
    bucket = open_bucket(S3)
    server.seen.clear()
    server.answer = lambda each: (serve_in_pieces(each, b"0123456", '"1"'), stalls and each.hang())
    monkeypatch.setattr(cloud, "STALL_S", 3.0 if stalls else 60.0)
    assert asyncio.run(bucket.get("key")) == b"0123456"
    assert [each.headers["Range"] for each in server.seen] == [None, "bytes=4-"]


@pytest.mark.parametrize("ignores_conditions", [False, True])
def test_a_download_never_joins_two_versions(server: MockServer, ignores_conditions: bool) -> None:
    bucket, versions = open_bucket(S3), [(b"the old one", '"1"')]

    def answer(each: Exchange) -> None:
        if ignores_conditions:
            del each.headers["If-Match"]
        serve_in_pieces(each, *(versions.pop() if versions else (b"another", '"2"')))

    server.answer = answer
    assert asyncio.run(bucket.get("key")) == b"another"


def test_a_download_that_can_never_be_resumed_fails(server: MockServer) -> None:
    bucket = open_bucket(S3)
    server.answer = lambda each: serve_in_pieces(each, b"0123456", f'"{len(server.seen)}"')
    with pytest.raises(Unreachable, match="cannot be resumed"):
        asyncio.run(asyncio.wait_for(bucket.get("key"), 60))


def test_a_bucket_that_hangs_is_not_called_slow() -> None:
    async def reasons() -> tuple[str, str]:
        world = World()
        world.put = lambda name, content: asyncio.Event().wait()
        writer = Writer(world, OWNER, world, Sizes())
        world.time = 6
        writing = asyncio.create_task(writer._put("key", b""))
        await asyncio.sleep(0)
        before = writer.report().blocked_reason
        world.time = 10
        writing.cancel()
        return before, writer.report().blocked_reason

    slow, silent = asyncio.run(reasons())
    assert "slower than the cluster" in slow and silent == f"the archive {S3} does not answer"


# --- a copy on another server ---------------------------------------------------------------------


def test_a_copy_on_another_server_does_not_pass_for_the_original() -> None:
    owner = msgspec.structs.replace(OWNER, url=S3, server="minio:9000")
    request = takeover.Request(OWNER.cluster, "host", "", 0.0, server="AWS")
    with pytest.raises(ArchiveError, match=r"at minio:9000, and is read at AWS.*moved=True"):
        takeover._refuse_address(S3, owner, request)
    takeover._refuse_address(S3, owner, request._replace(moved=True))
    takeover._refuse_address(S3, owner, request._replace(server="minio:9000"))


def test_an_archiver_that_restarts_does_not_go_on_in_a_copy(tmp_path: Path) -> None:
    bucket, owner = open_bucket(str(tmp_path / "ml")), msgspec.structs.replace(OWNER, server="a")
    bucket.server = "b"
    asyncio.run(bucket.create(format.claim_name(owner.run), format.encode_json(owner)))
    link = SimpleNamespace(run=owner.run, token=owner.token)
    with pytest.raises(ArchiveError, match=r"is at a, but .* now point to b"):
        asyncio.run(takeover.rejoin_run(bucket, link, None, World(), Sizes()))


def test_a_claim_without_a_server_is_valid_on_any_and_is_encoded_as_it_was() -> None:
    request = takeover.Request(OWNER.cluster, "host", "", 0.0, server="AWS")
    takeover._refuse_address(OWNER.url, OWNER, request)
    assert b"server" not in format.encode_json(OWNER)  # a run compares the bytes of its claim


# --- a full folder --------------------------------------------------------------------------------


@pytest.mark.parametrize("code", [errno.EDQUOT, errno.ENOSPC])
def test_a_folder_whose_quota_is_used_up_can_be_read_and_destroyed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    root, create = tmp_path / "ml", os.open
    bucket, names = open_bucket(str(root)), ["000002/heartbeat", "000002/log-1-2", "claims/000002"]
    for name in names:
        asyncio.run(bucket.create(name, SAMPLE))

    def within_quota(path: Any, flags: int, *arguments: Any, **options: Any) -> int:
        if flags & os.O_CREAT and len([*root.glob("*/*")]) >= len(names):
            raise OSError(code, os.strerror(code))
        return create(path, flags, *arguments, **options)

    monkeypatch.setattr(os, "open", within_quota)
    with pytest.raises(ArchiveError, match=os.strerror(code)):
        asyncio.run(bucket.put("000002/log-3-4", b""))
    os.utime(root / "claims", (0, 0))
    assert asyncio.run(bucket.get("claims/000002")) == SAMPLE
    assert (root / "claims").stat().st_mtime > 0  # so NFS asks its server
    assert sorted(each.name for each in asyncio.run(bucket.list())) == names
    assert asyncio.run(takeover.destroy(bucket, OWNER, "host", World()))
    assert [each.name for each in root.iterdir()] == ["claims"]
