"""What a member does for an archive: whom it serves, who waits, and what the archiver reads."""

from typing import Any, cast

import msgspec
import pytest

from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import (
    ArchiveNews,
    ArchiveReport,
    ArchiveState,
    AwaitArchived,
    AwaitSync,
    GetStatus,
    LogTail,
    Read,
    ReadLevel,
    ReadLog,
    RefusalCode,
    Refused,
    StatusReply,
    Submit,
)
from raycons.runtime.member.serving.applier import command_of
from raycons.runtime.member.serving.archiving import Archiving, Link

from .harness import World

LINK = Link(url="/archive", run=3, token="a", serial=3, archiver="", max_lag_s=600.0)
ARCHIVER, CLIENT = 1, 2
WRITE, READ = Submit(7, 0, b""), Read(8, 0, ReadLevel.STALE, b"")


class Member:
    def __init__(self) -> None:
        self.sent: list[tuple[int, Any]] = []
        self.archiving = Archiving(cast(EnginePorts, self))
        self.archiving.connected(ARCHIVER)
        self.archiving.connected(CLIENT)

    def respond(self, client: int, message: Any) -> None:
        self.sent.append((client, message))

    def gets(self, client: int, message: Any, now: float = 0.0) -> list[tuple[int, Any]]:
        self.sent = []
        self.archiving.takes(client, message, now)
        return self.sent

    def report(
        self,
        archived: int = 0,
        state: ArchiveState = ArchiveState.SERVING,
        *,
        token: str = "a",
        blocked_reason: str = "",
        now: float = 0.0,
    ) -> list[tuple[int, Any]]:
        report = ArchiveReport(token, state, archived, now, blocked_reason)
        sent = self.gets(ARCHIVER, GetStatus(1, archive=report), now)
        return [each for each in sent if getattr(each[1], "request", 0) != 1]

    def refusal(self, message: Any, now: float = 0.0) -> str:
        refusals = [each for _, each in self.gets(CLIENT, message, now) if type(each) is Refused]
        assert all(each.code == RefusalCode.ARCHIVE for each in refusals)
        return refusals[0].message if refusals else ""


def serving() -> Member:
    member = Member()
    member.archiving.open(LINK, 0.0)
    member.report()
    return member


def test_a_store_with_an_archive_serves_only_after_a_report_of_its_own_run() -> None:
    member = Member()
    member.archiving.open(LINK, 0.0)
    member.report(token="of an earlier run")
    assert "owns its archive" in member.refusal(READ)
    assert "owns its archive" in member.refusal(WRITE)
    member.report()
    assert member.refusal(READ) == member.refusal(WRITE) == ""


def test_a_cluster_that_gets_an_archive_goes_on_serving_and_tells_its_clients() -> None:
    member = Member()
    member.archiving.keep(LINK, 1000.0)
    assert (CLIENT, ArchiveNews()) in member.sent
    assert member.refusal(WRITE, 1001.0) == ""


def test_writes_stop_when_the_archive_is_too_far_behind_and_reads_go_on() -> None:
    member = serving()
    member.report(blocked_reason="the bucket does not answer", now=599.0)
    assert member.refusal(WRITE, 599.5) == ""
    assert "601 s: the bucket does not answer" in member.refusal(WRITE, 601.0)
    assert "archiver has been silent" in member.refusal(WRITE, 700.0)
    assert member.refusal(READ, 700.0) == ""


def test_a_superseded_member_tells_its_clients_and_never_serves_that_run_again() -> None:
    member = serving()
    told = member.report(state=ArchiveState.SUPERSEDED, blocked_reason="a successor")
    assert told == [(CLIENT, ArchiveNews("a successor"))]
    member.report(9)  # of an archiver that was paused
    assert member.refusal(READ) == "a successor"
    assert member.gets(CLIENT, GetStatus(5, archive=AwaitArchived(9))) == told


def test_sync_wakes_the_archiver_and_is_answered_when_its_index_is_archived() -> None:
    member = serving()
    assert member.gets(ARCHIVER, GetStatus(4, archive=AwaitSync(0))) == []
    woken = StatusReply(4, msgspec.msgpack.encode({"wanted": 9}))
    assert member.gets(CLIENT, GetStatus(5, archive=AwaitArchived(9))) == [(ARCHIVER, woken)]
    assert member.report(8) == member.report(9, token="another") == []
    assert member.report(9) == [(CLIENT, StatusReply(5, msgspec.msgpack.encode({"archived": 9})))]


def tail(world: World, member: int, after: int, max_bytes: int = 10**6) -> LogTail | None:
    world.responses.clear()
    world.client(member, GetStatus(1, archive=ReadLog(after, max_bytes)))
    world.run(0.05)
    told = [message for _, message in world.responses if isinstance(message, StatusReply)]
    return msgspec.msgpack.decode(told[0].status, type=LogTail) if told else None


@pytest.mark.parametrize("is_leader", [True, False])
def test_the_archiver_reads_what_was_acknowledged_and_the_entry_before(is_leader: bool) -> None:
    world = World()
    world.run(1)
    member = next(id for id in world.nodes if (id == world.leader()) == is_leader)
    for value in (b"one", b"two", b"three"):
        world.submit(world.leader(), value)
    world.run(0.02)
    whole = tail(world, member, 0)
    assert whole is not None
    one, two, three = whole.entries[-3:]
    assert [command_of(each).data for each in (one, three)] == [b"one", b"three"]
    assert three.index == whole.applied
    part = tail(world, member, one.index, 1)
    assert part is not None
    assert (part.previous, part.entries) == ((one.term, one.time_us), (two,))


def test_the_archiver_reads_nothing_from_a_leader_without_a_quorum() -> None:
    world = World()
    world.run(1)
    leader = world.leader()
    world.cut = {(leader, id) for id in world.nodes}
    world.submit(leader, b"never committed")
    assert tail(world, leader, 0) is None


def test_a_new_member_takes_the_lag_from_its_first_report() -> None:
    member = Member()
    member.archiving.keep(LINK, 700.0)
    member.report(now=701.0)
    assert "701 s" in member.refusal(WRITE, 701.0)
