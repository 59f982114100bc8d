"""Members compute large answers only as fast as their clients read them."""

from collections import Counter
from typing import Any

import pytest

from raycons.config import KIB, MIB
from raycons.runtime.member.protocol import BOUNDED, LONG_POLL_S, Read, ReadLevel, RefusalCode
from raycons.runtime.member.serving import pacing
from raycons.runtime.state_machines.kv.commands import Compact, Delete, FailureCode, Put
from raycons.runtime.state_machines.kv.coordination import GetChanges, WaitForLeaseEnd
from raycons.runtime.state_machines.kv.mvcc import pinned
from tests.runtime.member import harness, test_watches
from tests.runtime.member.test_watches import CLIENT, OTHER

VALUE = bytes(512 * KIB)


class Member(test_watches.Member):
    """Answers stay in its buffers until the test takes them."""

    def buffered_bytes(self, client: int) -> int:
        return sum(len(answer.body) for to, answer in self.told if to == client)

    def serve(self, start: float, end: float) -> int:
        """Serve at each deadline; returns the most answers of one turn."""
        now, most = start, 0
        while now < end:
            before = len(self.told)
            self.watches.serve(now)
            most = max(most, len(self.told) - before)
            now = self.watches.next_deadline()
        return most


def woken(clients: list[int]) -> Member:
    """A member with a watch for each item of `clients`, after a large put."""
    member = Member()
    for request, client in enumerate(clients):
        member.ask(client, request, GetChanges(b"a", None, 0))
    member.group.do(Put(b"a", VALUE))
    return member


@pytest.mark.parametrize("clients", [10, 200])
def test_a_large_value_reaches_many_watches_in_bounded_turns_and_memory(clients: int) -> None:
    member = woken([number % clients for number in range(200)])
    answered: Counter[int] = Counter()
    for second in range(10):
        assert member.serve(second, second + 0.5) * len(VALUE) <= 2 * pacing.TURN_BYTES
        bound = min(pacing.TOTAL_BYTES, clients * pacing.CLIENT_BYTES)
        assert len(member.told) * len(VALUE) <= bound
        for _, request, reply in member.take():
            answered[request] += reply.changes[0].value == VALUE
    assert answered == Counter(range(200))
    assert not member.watches.in_use


def test_a_client_that_does_not_read_delays_no_other_and_gets_no_more() -> None:
    member = woken([CLIENT] * 20 + [OTHER])
    member.watches.serve(0.0)
    assert [client for client, _ in member.told] == [CLIENT, CLIENT, OTHER]
    assert member.serve(0.0, LONG_POLL_S + 1) == 0


def test_many_paused_clients_do_not_block_the_rest() -> None:
    member = woken([*range(70)])
    member.serve(0.0, pacing.STALLED_S + 0.1)
    assert len(member.told) == 70


def test_a_slow_process_with_many_clients_builds_no_backlog() -> None:
    member = woken([*range(200)])
    for tenth in range(50):
        member.serve(tenth / 10, (tenth + 1) / 10)
        assert len(member.told) * len(VALUE) == pacing.TOTAL_BYTES
        del member.told[0]


def test_later_readers_do_not_keep_the_buffers_of_paused_clients_counted() -> None:
    member = woken([*range(120)])
    for tenth in range(13):
        member.serve(tenth / 10, (tenth + 1) / 10)
        del member.told[63:]
    assert not member.watches.in_use


def test_a_delayed_watch_survives_the_compaction_of_changes_to_other_keys() -> None:
    member = woken([CLIENT] * 3)
    member.ask(CLIENT, 9, GetChanges(b"b", None, 0))
    for operation in (
        Put(b"c", b""),
        Put(b"c", b""),
        Put(b"b", b"new"),
        Compact(3),
        Put(b"c", b""),
    ):
        member.watches.serve(0.0)
        member.group.do(operation)
    member.take()
    member.serve(1.0, 2.0)
    _, request, reply = member.take()[-1]
    assert (request, [change.value for change in reply.changes]) == (9, [b"new"])


def compacted_while_paused(member: Member, count: int, watches: int = 1) -> None:
    """The client watches `count` keys, and reads nothing while they are set, deleted, compacted."""
    keys, start = [b"%d" % number for number in range(count)], member.group.machine.revision
    for request, key in enumerate(keys * watches):
        member.ask(CLIENT, request, GetChanges(key, None, start))
    for operation in (*(Put(key, bytes(MIB)) for key in keys), *map(Delete, keys)):
        member.group.do(operation)
        member.watches.serve(0.0)
    for _ in range(9):  # more than the recent changes in memory
        member.group.do(Put(b"other", bytes(MIB)))
    member.group.do(Compact(member.group.machine.revision))


def first_values(member: Member) -> list[bytes | None]:
    """The first value in each answer, if it has one."""
    replies: list[Any] = []
    while member.watches.in_use:
        replies += [reply for _, _, reply in member.take()]
        member.watches.serve(1.0 + len(replies) / 10)
    replies += [reply for _, _, reply in member.take()]
    return [reply.changes[0].value if hasattr(reply, "changes") else None for reply in replies]


def test_a_watch_that_was_waiting_gets_its_change_despite_a_compaction() -> None:
    compacted_while_paused(member := Member(), 16)
    assert first_values(member) == [bytes(MIB)] * 16


def test_a_paused_client_pins_bounded_memory_and_releases_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pinned, "MAX_PINNED_BYTES", 3 * MIB)
    member = Member()
    for end in (
        lambda: member.watches.disconnected(CLIENT),
        lambda: member.watches.leadership_lost(2),
        lambda: first_values(member),
    ):
        compacted_while_paused(member, 5, watches=2)
        end()
        member.take()
        member.watches.serve(LONG_POLL_S + 1)
    compacted_while_paused(member, 5, watches=2)
    assert first_values(member) == [bytes(MIB)] * 6 + [None] * 4


def test_a_compaction_fails_only_the_watches_that_ask_after_it() -> None:
    member = woken([CLIENT] * 3)
    member.watches.serve(0.0)
    member.ask(CLIENT, 3, GetChanges(b"a", None, 0))
    member.group.do(Compact(1))
    member.ask(CLIENT, 4, GetChanges(b"a", None, 0))
    replies = []
    for second in range(3):
        member.serve(second, second + 0.1)
        replies += [reply for _, _, reply in member.take()]
    assert [len(reply.changes) for reply in replies[:4]] == [1] * 4
    assert replies[4].reason is FailureCode.COMPACTED


def test_a_delayed_question_still_ends_the_lease_of_a_dead_client() -> None:
    member = woken([CLIENT] * 3)
    member.watches.serve(0.0)
    member.ask(CLIENT, 9, WaitForLeaseEnd(member.group.lease(), 0))
    member.watches.disconnected(CLIENT, died=True)
    member.watches.serve(1.0)
    assert len(member.watches.due_revocations(1.0)) == 1
    assert not member.watches.in_use


def test_delayed_questions_are_sent_to_the_next_leader() -> None:
    member = woken([CLIENT] * 3)
    member.watches.serve(0.0)
    member.ask(CLIENT, 9, GetChanges(b"a", None, 0))
    member.watches.leadership_lost(2)
    refused = [(each.request, each.code) for _, each in member.told[2:]]
    assert refused == [(2, RefusalCode.NOT_LEADER), (9, RefusalCode.NOT_LEADER)]
    assert not member.watches.in_use


@pytest.mark.parametrize("level", [ReadLevel.LINEARIZABLE, ReadLevel.STALE, BOUNDED])
def test_large_reads_wait_for_their_client(monkeypatch: pytest.MonkeyPatch, level: Any) -> None:
    world = harness.World()
    monkeypatch.setattr(harness.RecordingMachine, "query", lambda *_: VALUE)
    monkeypatch.setattr(
        harness.Node, "buffered_bytes", lambda *_: len(world.answers()) * len(VALUE)
    )
    world.run(2)
    for request in range(10):
        world.client(world.leader(), Read(request, 0, level, b""))
    for first in range(0, 10, 2):
        world.run(0.1)
        assert [*world.answers()] == [first, first + 1]
        world.responses.clear()
    for request in range(3):
        world.client(world.leader(), Read(request, 0, level, b""))
    world.run(pacing.MAX_WAIT_S + 1)
    world.responses.clear()
    world.run(0.1)
    assert [each.code for _, each in world.responses] == [RefusalCode.UNAVAILABLE]


def test_a_question_that_its_client_may_have_given_up_is_refused() -> None:
    member = woken([CLIENT] * 2)
    member.watches.serve(0.0)
    member.ask(CLIENT, 9, GetChanges(b"a", None, 0))
    member.take()
    member.watches.serve(pacing.MAX_WAIT_S + 1)
    assert [(each.request, each.code) for _, each in member.told] == [(9, RefusalCode.UNAVAILABLE)]
