"""CASPaxos with large values: the bytes in flight, and a copy that is interrupted."""

from collections import Counter
from typing import Any

import msgspec
import pytest

from raycons.config import KIB, MIB
from raycons.consensus.paxos.caspaxos import acceptor, rounds, window
from raycons.consensus.paxos.caspaxos.messages import (
    Accept,
    Bundle,
    Inherit,
    Listed,
    Prepare,
    Promise,
    Query,
    Told,
)
from raycons.consensus.paxos.messages import Ballot
from raycons.runtime.member.caspaxos import backlog, read_pacing, register_storage, service
from raycons.runtime.member.protocol import Answer, GetStatus, ProbeReply, Read, RefusalCode
from raycons.runtime.member.serving import pacing
from raycons.runtime.state_machines.kv.commands import Delete, DeleteDone, Put, Range, Results
from tests.runtime.member.register_group import Group, encode, results

KEYS = [b"key-%02d" % number for number in range(20)]


def filled(size_bytes: int) -> Group:
    group = Group()
    group.do(1, *(Put(key, bytes(size_bytes)) for key in KEYS))
    return group


def recorded(group: Group, kind: type, *, lost: bool = False) -> list[Any]:
    """The list to which all further messages of this kind are added."""
    messages: list[Any] = []

    def loses(sender: int, to: int, message: Any) -> bool:
        if type(message) is kind:
            messages.append(message)
        return lost and type(message) is kind

    group.loses = loses
    return messages


def test_pages_are_bounded_in_bytes_and_short_ones_skip_no_key() -> None:
    group = filled(1)
    group.down = {1}  # its page will have all keys
    group.do(2, *(Put(key, bytes(300 * KIB)) for key in KEYS), number=2)
    group.do(2, Put(b"key-10a", b"only at 2 and 3"), number=3)
    group.down = set()
    pages = recorded(group, Listed)
    new = group.members[group.join(1)].engine
    assert not new.configuration.joint
    assert max(len({*page.keys} & {*KEYS}) for page in pages) == 2
    assert [*new.acceptor.registers.keys(b"")] == sorted([*KEYS, b"key-10a"])


@pytest.mark.parametrize("step", [Listed, Accept, Inherit])
def test_an_interrupted_copy_resumes(monkeypatch: pytest.MonkeyPatch, step: type) -> None:
    monkeypatch.setattr(acceptor, "LISTED_BYTES", 1)
    group = filled(1)
    copies: Counter[bytes] = Counter()

    def loses(sender: int, to: int, message: Any) -> bool:
        if type(message) is step and len(copies) >= 10 and group.now < 10:
            return True
        if (sender, to, type(message)) == (1, 4, Accept) and message.key:
            copies[message.key] += 1
        return type(message) is Listed and to != 1  # no other member can take over

    group.loses = loses
    group.join(1)
    assert group.members[1].engine.configuration.joint
    group.pass_time(15)
    assert not group.members[1].engine.configuration.joint
    assert copies == Counter(KEYS)


def test_a_slow_copy_is_left_to_one_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acceptor, "LISTED_BYTES", 1)
    group = filled(1)
    copiers: set[int] = set()

    def loses(sender: int, to: int, message: Any) -> bool:
        if type(message) is not Accept or not message.key:
            return False
        copiers.add(sender)
        return group.now < KEYS.index(message.key) / 2

    group.loses = loses
    group.join(1)
    group.pass_time(11)
    assert not group.members[1].engine.configuration.joint
    assert copiers == {1}


def test_large_registers_take_turns_and_small_ones_pass_them() -> None:
    group = filled(MIB // 2)
    asked = recorded(group, Prepare, lost=True)
    assert group.do(1, *map(Delete, KEYS), Delete(b"small"), number=2) is None
    assert {each.key for each in asked} == {*KEYS[: 2 * window.WINDOW_BYTES // MIB], b"small"}
    group.loses = lambda *_: False
    group.pass_time(2.8)
    *done, _ = results(group.members[1].told[-1])
    assert [(type(each), each.deleted) for each in done] == [(DeleteDone, 1)] * len(KEYS)


@pytest.mark.slow
def test_only_the_values_that_fit_into_an_answer_are_fetched() -> None:
    group = filled(1_000_000)
    group.members[1].open(group.now)  # it has to look up the sizes
    asked = recorded(group, Query)
    answer = group.ask(1, Read(1, 0, 0, encode([*map(Range, KEYS)])))
    assert len(msgspec.msgpack.decode(answer.body, type=Results)) == 3
    assert {each.key for each in asked} == {*KEYS[:3]}


def test_the_caches_are_bounded_in_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rounds, "CACHE_BYTES", 35 * KIB)
    monkeypatch.setattr(register_storage, "CACHE_BYTES", 35 * KIB)
    engine = filled(10 * KIB).members[1].engine
    assert [*engine.proposer._leads] == [*engine._storage._cached] == KEYS[-3:]


def missed_by_one() -> Group:
    """A group in which member 1 does not know how large the values are."""
    group = Group()
    group.down = {1}
    group.do(2, *(Put(key, bytes(MIB // 2)) for key in KEYS))
    group.down = set()
    group.do(2, Put(b"small", b""), number=2)  # member 1 learns the highest ballot
    return group


def read(*keys: bytes) -> Read:
    return Read(1, 0, 0, encode([*map(Range, keys)]))


def turn(group: Group, id: int) -> list[Any]:
    """End a turn of one member; returns its messages, which are not delivered."""
    member = group.members[id]
    member.engine.tick(group.now)
    member.engine.end_of_turn(group.now)
    sent, member.sent = member.sent, []
    return [message for _, bundle in sent for message in bundle.messages]


def test_large_values_for_new_keys_take_turns() -> None:
    group = Group()
    proposed = recorded(group, Accept, lost=True)
    group.do(1, *(Put(key, bytes(MIB // 2)) for key in KEYS))
    assert {each.key for each in proposed} == {*KEYS[:8]}


@pytest.mark.parametrize(("operation", "answer"), [(Delete, Promise), (Range, Told)])
def test_values_that_the_proposer_lacks_take_turns(operation: type, answer: type) -> None:
    group = missed_by_one()
    answers = recorded(group, answer, lost=True)
    group.do(1, *map(operation, KEYS), number=3)
    assert {each.key for each in answers} == {*KEYS[:8]}
    group.loses = lambda *_: False
    group.pass_time(2.8)
    assert len(results(group.members[1].told[-1])) == len(KEYS)


def test_a_read_of_unexpectedly_large_values_is_cut_to_one_answer() -> None:
    answer = missed_by_one().ask(1, read(*KEYS))
    found = msgspec.msgpack.decode(answer.body, type=Results)
    assert [each.pairs[0].key for each in found] == KEYS[:5]


@pytest.mark.slow
@pytest.mark.parametrize("operation", [Delete, Range])
def test_a_slow_transfer_is_not_repeated(operation: type) -> None:
    group = filled(MIB)
    group.down = {2, 3}
    group.do(1, *map(operation, KEYS), number=2)
    group.now += 0.5
    assert turn(group, 1) == []


@pytest.mark.slow
def test_an_acceptor_that_fell_behind_handles_one_batch_per_sync() -> None:
    group = filled(MIB)
    group.do(1, Put(b"small", b""), number=2)
    member = group.members[3]
    requests = [Prepare(key, Ballot(1000, 1, 0), 0, 1) for key in (*KEYS, b"small")]
    member.engine.receive(1, Bundle(tuple(requests)), group.now)
    member.engine.receive(1, Bundle(tuple(requests[10:-1])), group.now)  # after a timeout
    batches = []
    for _ in range(7):
        assert turn(group, 3) == turn(group, 3) == []
        member.engine.durable(member.asked_sync, group.now)
        batches.append([promise.key for promise in turn(group, 3)])
    batches[0].remove(b"small")
    assert max(map(len, batches)) == 4
    assert [key for batch in batches for key in batch] == KEYS


def test_an_acceptor_drops_the_oldest_of_too_many_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlog, "BACKLOG_BYTES", 3 * MIB)
    group, ballot = Group(), Ballot(1, 1, 0)
    engine = group.members[3].engine
    requests = [Accept(key, ballot, bytes(MIB), ballot, False, 0, 1) for key in KEYS]
    engine.receive(1, Bundle(tuple(requests)), group.now)
    group.pass_time(0.1)
    assert [*engine.acceptor.registers.keys(b"")] == KEYS[:8] + KEYS[-2:]


@pytest.mark.parametrize("id", [1, 2], ids=["unknown size", "known size"])
def test_many_readers_of_one_value_take_turns(monkeypatch: pytest.MonkeyPatch, id: int) -> None:
    group = missed_by_one()
    member = group.members[id]
    member.told.clear()
    unread: Counter[int] = Counter()
    monkeypatch.setattr(pacing, "TOTAL_BYTES", MIB)
    monkeypatch.setattr(member, "respond", lambda to, answer: unread.update({to: len(answer.body)}))
    monkeypatch.setattr(member, "buffered_bytes", unread.__getitem__)
    for client in range(40):
        member.engine.handle_client(client, read(KEYS[0]), group.now)
    member.engine.handle_client(40, read(b"small"), group.now)
    group.pass_time(0.5)
    assert 40 in unread and unread.total() < read_pacing.RESERVED_BYTES
    monkeypatch.setattr(member, "buffered_bytes", lambda client: 0)
    group.pass_time(0.5)
    assert len(unread) == 41


def test_reads_reserve_room_until_their_client_disconnects() -> None:
    group = filled(MIB // 2)
    member = group.members[1]
    member.told.clear()
    group.down = {2, 3}
    for _ in range(40):
        member.engine.handle_client(1, read(KEYS[0]), group.now)
    group.pass_time(0.5)
    assert member.engine.proposer.waiting == 16
    group.down = set()
    assert group.ask(1, read(KEYS[1])) is None
    member.engine.client_disconnected(1)
    group.pass_time(2.8)
    assert [*map(type, member.told)] == [Answer]


def test_waiting_commands_are_bounded_in_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "MAX_WAITING_BYTES", MIB)
    group = Group()
    group.loses = lambda sender, to, message: message.key == b"a" and not group.now
    assert group.do(1, Put(b"a", bytes(MIB))) is None
    assert group.do(1, Put(b"b", bytes(MIB))).code == RefusalCode.OVERLOADED
    assert len(group.do(1, Put(b"small", b""))) == 1
    group.pass_time(2.8)
    assert len(group.do(1, Put(b"b", bytes(MIB)))) == 1


def test_a_client_is_asked_to_wait_only_while_large_values_advance() -> None:
    group = filled(100 * KIB)
    recorded(group, Accept, lost=True)
    group.do(1, *map(Delete, KEYS), number=2)

    def delay_s() -> float:
        reply = group.ask(1, GetStatus(-1, probe=True))
        return msgspec.msgpack.decode(reply.status, type=ProbeReply).sync_s

    group.pass_time(0.5)
    assert delay_s() == group.now
    group.pass_time(service.STALLED_S)
    assert delay_s() == 0


def test_the_collector_loads_no_values_of_keys_that_were_written_again() -> None:
    group = Group()
    group.do(1, *map(Delete, KEYS))
    group.do(1, *(Put(key, bytes(100 * KIB)) for key in KEYS), number=2)
    storage = group.members[1].engine._storage
    before = storage.traffic_bytes
    group.pass_time(1.5)
    assert storage.traffic_bytes == before


def test_the_window_shrinks_while_round_trips_are_long() -> None:
    values = window.ValueWindow()
    for number in range(200):
        values.defer(b"%d" % number, MIB)

    def started(rtt_s: float) -> int:
        busy: set[bytes] = set()

        def start(key: bytes) -> bool:
            busy.add(key)
            return True

        values.advance(busy.__contains__, start, rtt_s)
        return len(busy)

    assert [started(rtt_s) for rtt_s in (0.1, 0.12, 0.3, 0.3)] == [4, 4, 1, 1]
    assert [started(0.1) for _ in range(10)][-1] == 4


@pytest.mark.slow
def test_rivals_for_the_same_keys_take_them_in_different_orders() -> None:
    group = filled(MIB // 2)
    rival = Prepare(KEYS[0], Ballot(1000, 3, 0), 0, 1)
    group.members[2].engine.receive(3, Bundle((rival,)), group.now)
    asked = recorded(group, Prepare)
    group.do(1, *map(Delete, KEYS), number=2)
    order = [*dict.fromkeys(each.key for each in asked)]
    assert order != sorted(order) == KEYS
