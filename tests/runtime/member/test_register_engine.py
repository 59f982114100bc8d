"""The engine of CASPaxos members, with stores in memory and a simulated network."""

from typing import Any

import msgspec
import pytest

from raycons.config import MIB, RegisterSettings
from raycons.consensus.configuration import Configuration
from raycons.consensus.paxos.caspaxos.collection_pacing import COLLECTED_AT_ONCE
from raycons.consensus.paxos.caspaxos.messages import Bundle, CarryOn, Prepare, Promise
from raycons.consensus.paxos.messages import Ballot
from raycons.errors import StoreCorrupt
from raycons.runtime.member.caspaxos.listing import PAGE_REGISTERS
from raycons.runtime.member.caspaxos.register_storage import bootstrap
from raycons.runtime.member.protocol import (
    NO_LOG,
    AddLearner,
    GetStatus,
    LeaderHint,
    Read,
    RefusalCode,
    Refused,
    ReserveId,
    Submit,
)
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.sessions import commands as sessions
from raycons.runtime.store.incarnations import record_opening
from raycons.runtime.store.memory import MemoryStore
from tests.runtime.member.register_group import CLIENT, GROUP, Group, Member, encode, results

# --- turns, disks, bundles ------------------------------------------------------------------------


def test_an_answer_leaves_when_the_disk_has_what_it_says() -> None:
    group = Group()
    one = group.members[2]
    prepare = Prepare(b"k", Ballot(1, 1, 7), 0, 1)
    one.engine.receive(1, Bundle((prepare,)), 0.0)
    one.engine.end_of_turn(0.0)
    assert (one.sent, one.asked_sync) == ([], 1)
    assert one.engine.durable(1, 0.0)
    one.engine.end_of_turn(0.0)
    [(to, bundle)] = one.sent
    assert to == 1
    assert [type(message) for message in bundle.messages] == [Promise]


def test_a_sync_releases_no_answer_that_waits_for_a_later_write() -> None:
    one = Group().members[2]
    for key in (b"a", b"b"):
        one.engine.receive(1, Bundle((Prepare(key, Ballot(1, 1, 7), 0, 1),)), 0.0)
        one.engine.end_of_turn(0.0)
    one.engine.durable(1, 0.0)
    one.engine.end_of_turn(0.0)
    assert [message.key for _, bundle in one.sent for message in bundle.messages] == [b"a"]


def test_an_answer_to_a_query_from_before_a_restart_serves_no_read() -> None:
    group = Group()
    group.do(3, commands.Put(b"a", b"old"))
    reader, slow = group.members[1], group.members[2]
    read = Read(1, 0, 0, encode((commands.Range(b"a"),)))
    reader.engine.handle_client(CLIENT, read, 0.0)
    reader.engine.end_of_turn(0.0)
    slow.engine.receive(1, dict(reader.sent)[2], 0.0)
    slow.engine.end_of_turn(0.0)
    _, delayed = slow.sent.pop()

    group.down = {1}
    assert group.do(3, commands.Put(b"a", b"new"), number=2)
    reader.open(0.0)
    assert group.ask(1, read) is None
    reader.engine.receive(2, delayed, 0.0)  # agrees with the reader's own, outdated acceptor
    reader.engine.end_of_turn(0.0)
    assert reader.told == []


def test_one_frame_and_one_sync_cover_many_keys() -> None:
    group = Group()
    one, other = group.members[1], group.members[2]
    puts = [commands.Put(b"key-%d" % number, b"v") for number in range(100)]
    body = msgspec.Raw(encode(puts))
    command = encode(sessions.Execute(2**40, 1, 1, body))
    one.engine.handle_client(CLIENT, Submit(1, 0, command), 0.0)
    one.engine.end_of_turn(0.0)
    assert [to for to, _ in one.sent] == [2, 3]
    assert one.asked_sync == 1
    [bundle] = [message for to, message in one.sent if to == 2]
    assert len(bundle.messages) == 100
    other.engine.receive(1, bundle, 0.0)
    other.engine.end_of_turn(0.0)
    assert other.asked_sync == 1


@pytest.mark.slow
def test_no_bundle_outgrows_a_frame_however_long_the_keys_are() -> None:
    group = Group()
    one = group.members[1]
    for number in range(30):
        puts = [commands.Put(b"%d.%d" % (number, place) + b"k" * 8000, b"") for place in range(100)]
        command = encode(sessions.Execute(2**40, number + 1, 1, msgspec.Raw(encode(puts))))
        one.engine.handle_client(CLIENT, Submit(number, 0, command), 0.0)
    one.engine.end_of_turn(0.0)
    sizes = [len(encode(bundle)) for to, bundle in one.sent if to == 2]
    assert sum(sizes) > 24_000_000
    assert max(sizes) < 2_200_000


def test_a_command_of_no_session_is_refused_and_ends_nobody() -> None:
    assert Group(1).do(1, commands.Put(b"a", b"1"), session=0) == sessions.UnknownSession(0)


def test_any_member_serves_and_a_retry_anywhere_is_answered_as_before() -> None:
    group = Group()
    assert group.do(1, commands.Put(b"a", b"1"), commands.Put(b"b", b"2"))
    swapped = group.do(2, commands.CompareAndSwap(b"a", b"1", b"3"), number=2)
    assert swapped[0].succeeded
    assert group.do(3, commands.CompareAndSwap(b"a", b"1", b"3"), number=2) == swapped
    assert [group.get(id, b"a") for id in (1, 2, 3)] == [b"3"] * 3


def test_an_append_that_is_sent_to_another_member_again_adds_once() -> None:
    group = Group()
    group.do(1, commands.Put(b"a", b"1"))
    [appended] = group.do(2, commands.Append(b"a", b"2"), number=2)
    assert isinstance(appended, commands.PutDone)
    assert group.do(3, commands.Append(b"a", b"2"), number=2) == (appended,)
    assert [group.get(id, b"a") for id in (1, 2, 3)] == [b"12"] * 3


def test_reads_that_an_answer_has_no_room_for_get_no_result() -> None:
    group = Group()
    keys = [b"%d" % number for number in range(20)]
    for number, key in enumerate(keys, 1):
        group.do(1, commands.Put(key, bytes(MIB)), number=number)
    answer = group.ask(2, Read(100, 0, 0, encode([commands.Range(key) for key in keys])))
    found = msgspec.msgpack.decode(answer.body, type=commands.Results)
    assert [one.pairs[0].key for one in found] == keys[:2]


def test_a_member_that_restarts_goes_on_from_its_store() -> None:
    group = Group()
    group.do(1, commands.Put(b"a", b"1"))
    for member in group.members.values():
        member.open(group.now)
    assert group.get(2, b"a") == b"1"
    with pytest.raises(StoreCorrupt, match="holds a replica"):
        bootstrap(group.members[1].store, GROUP, 1, 101, group.founders)
    group.members[1].store = MemoryStore()
    with pytest.raises(StoreCorrupt, match="lacks its record"):
        group.members[1].open(group.now)


def test_without_a_quorum_nothing_is_certain_but_what_was_not_proposed() -> None:
    group = Group()
    group.do(1, commands.Put(b"a", b"1"))
    group.down = {2, 3}
    assert group.do(1, commands.Put(b"a", b"2"), number=2) is None
    assert group.do(1, commands.Put(b"new", b"2"), number=3) is None
    member = group.members[1]
    group.pass_time(5.0)
    codes = {told.request: told.code for told in member.told if isinstance(told, Refused)}
    # The first was proposed at once, by the promises of the change before; the other never was.
    assert codes == {2: RefusalCode.LEADERSHIP_LOST, 3: RefusalCode.UNAVAILABLE}
    group.down = set()
    assert group.get(2, b"a") in (b"1", b"2")


def test_a_frame_is_taken_whole_though_it_is_longer_than_the_bound_of_its_key() -> None:
    group = Group()
    appends = [commands.Append(b"a", b".")] * (RegisterSettings().max_waiting + 1)
    assert len(group.do(1, *appends)) == len(appends)
    assert group.get(2, b"a") == b"." * len(appends)


def test_of_a_frame_with_a_crowded_key_nothing_is_done() -> None:
    group = Group()
    group.down = {2, 3}
    for number in (1, 2):  # one is under way, the other waits
        group.do(1, *[commands.Put(b"a", b"1")] * RegisterSettings().max_waiting, number=number)
    refused = group.do(1, commands.Put(b"b", b"2"), commands.Put(b"a", b"2"), number=3)
    assert refused.code == RefusalCode.OVERLOADED
    group.down = set()
    group.pass_time(1.0)
    assert (group.get(2, b"a"), group.get(2, b"b")) == (b"1", None)


def test_a_member_lists_its_registers_page_by_page() -> None:
    group = Group()
    keys = sorted(b"%d" % number for number in range(PAGE_REGISTERS + 10))
    group.do(1, *[commands.Put(key, b"v") for key in keys])
    told: list[list[Any]] = []
    behind = b""
    while not told or told[-1]:
        answer = group.ask(2, GetStatus(1, behind=behind))
        told.append(msgspec.msgpack.decode(answer.status)["registers"])
        behind = told[-1][-1][0] if told[-1] else b""
    assert [len(page) for page in told] == [PAGE_REGISTERS, 10, 0]
    assert [one[0] for page in told for one in page] == keys
    other = msgspec.msgpack.decode(group.ask(3, GetStatus(1, behind=b"")).status)["registers"]
    assert other == told[0]


# --- sessions -------------------------------------------------------------------------------------


def test_sessions_are_numbers_that_no_other_has() -> None:
    group = Group()
    found = set()
    for id in (1, 2, 3):
        for _ in range(50):
            opening = encode(sessions.OpenSession(bytes(16), 30.0))
            answer = results(group.ask(id, Submit(1, 0, opening)))
            assert answer.ttl_s == 30.0
            found.add(answer.session)
    assert len(found) == 150
    group.members[1].open(group.now)  # nobody counted its openings here
    for id in (2, 3):
        record_opening(group.members[id].store)
        group.members[id].open(group.now)
        answer = results(group.ask(id, Submit(1, 0, encode(sessions.OpenSession(bytes(16), 30.0)))))
        assert answer.session not in found


def test_a_process_never_runs_out_of_sessions() -> None:
    group = Group(1)
    opening = Submit(1, 0, encode(sessions.OpenSession(bytes(16), 30.0)))
    found = [results(group.ask(1, opening)).session for _ in range(5000)]
    assert found == sorted(set(found))


def test_a_client_is_told_that_this_member_serves() -> None:
    group = Group()
    member = group.members[3]
    member.engine.client_connected(CLIENT)
    member.engine.update_addresses(((1, "host", 1),))
    assert member.told == [
        LeaderHint(0, 3, (), NO_LOG),
        LeaderHint(0, 3, ((1, "host", 1),), NO_LOG),
    ]


# --- deletion -------------------------------------------------------------------------------------


def test_a_deleted_register_is_erased_everywhere_and_its_retries_stay_away() -> None:
    group = Group()
    session = 2**40
    group.do(1, commands.Put(b"a", b"1"), session=session, number=1)
    group.do(2, commands.Delete(b"a"), session=session, number=2)
    assert all(member.engine.acceptor.registers.get(b"a") for member in group.members.values())
    group.pass_time(3.0)
    assert not any(member.engine.acceptor.registers.get(b"a") for member in group.members.values())
    assert group.get(3, b"a") is None
    late = group.do(3, commands.Put(b"a", b"1"), session=session, number=1)
    assert late == (commands.FORGOTTEN,)
    fresh = results(group.ask(3, Submit(9, 0, encode(sessions.OpenSession(bytes(16), 30.0)))))
    [put] = group.do(3, commands.Put(b"a", b"2"), session=fresh.session)
    assert put.revision > 2  # revisions go on rising


def test_nothing_is_erased_while_a_member_is_away() -> None:
    group = Group()
    group.do(1, commands.Put(b"a", b"1"), number=1)
    group.down = {3}
    group.do(1, commands.Delete(b"a"), number=2)
    group.pass_time(4.0)
    assert group.members[1].engine.acceptor.registers.get(b"a")
    group.down = set()
    group.pass_time(30.0)
    assert not any(member.engine.acceptor.registers.get(b"a") for member in group.members.values())


def test_a_key_that_was_deleted_several_times_is_not_collected_more_often() -> None:
    """Or its collectors never pause, and keep each other from finishing."""

    def failures(deletions: int) -> int:
        group = Group()
        group.down = {3}
        for number in range(1, deletions + 1):
            group.do(1, commands.Put(b"a", b"1"), commands.Delete(b"a"), number=number)
            group.pass_time(0.5)
        group.pass_time(60.0)
        return group.members[1].engine.collector.given_up

    assert failures(3) == failures(1)


def test_tombstones_are_collected_after_a_restart_too() -> None:
    group = Group()
    group.do(1, commands.Put(b"a", b"1"), number=1)
    group.do(1, commands.Delete(b"a"), number=2)
    group.members[1].open(group.now)
    group.pass_time(3.0)
    assert not any(member.engine.acceptor.registers.get(b"a") for member in group.members.values())


def test_any_member_finishes_an_interrupted_collection() -> None:
    group = Group()
    group.do(1, commands.Put(b"a", b"1"), number=1)
    group.do(1, commands.Delete(b"a"), number=2)
    deaf = group.members[2]
    receive = deaf.engine.receive

    def miss(sender: int, bundle: Bundle, now: float) -> None:
        if not any(isinstance(message, CarryOn) for message in bundle.messages):
            receive(sender, bundle, now)

    deaf.engine.receive = miss  # type: ignore[method-assign]
    group.pass_time(5.0)
    assert holders(group, b"a") == [2]
    deaf.engine.receive = receive  # type: ignore[method-assign]
    group.pass_time(40.0)
    assert holders(group, b"a") == []


def test_a_learner_with_an_old_configuration_does_not_block_a_collection() -> None:
    group = Group()
    reserved = group.manage(1, ReserveId())
    learner = Member(reserved.value, Configuration((), 0))
    group.members[learner.id] = learner
    group.manage(1, AddLearner(learner.id, 100 + learner.id, "host", False))
    group.pass_time(1.0)
    group.down = {learner.id}
    group.manage(1, ReserveId())
    group.down = set()
    assert learner.engine.config_manager.epoch == group.members[1].engine.config_manager.epoch - 1
    group.do(1, commands.Put(b"a", b"1"), commands.Delete(b"a"))
    group.pass_time(10.0)
    assert holders(group, b"a") == []


def test_a_promise_of_which_nothing_came_is_collected() -> None:
    group = Group()
    prepare = Prepare(b"a", Ballot(7, 1, 7), 0, 1)
    group.members[2].engine.receive(1, Bundle((prepare,)), 0.0)
    group.settle()
    assert holders(group, b"a") == [2]
    group.pass_time(40.0)
    assert holders(group, b"a") == []


def holders(group: Group, key: bytes) -> list[int]:
    """The members who know anything of the key."""
    return [id for id, member in group.members.items() if member.engine.acceptor.registers.get(key)]


def test_one_look_at_many_tombstones_takes_up_some() -> None:
    group = Group(1)
    for number in range(1, 601):
        group.do(1, commands.Put(b"%d" % number, b""), commands.Delete(b"%d" % number))
    one = group.members[1].engine
    one.tick(group.now + 10.0)
    assert one.collector.busy
    assert len(one.collector._settling) == COLLECTED_AT_ONCE
    group.pass_time(5.0)
    assert one.collector.collected == 600


def test_a_member_offers_to_take_over_the_clients_of_a_lost_peer() -> None:
    member = Group().members[1]
    member.engine.client_connected(CLIENT)
    member.engine.connection_lost(2, 0.0)
    assert [(hint.leader, hint.lost) for hint in member.told] == [(1, 0), (1, 2)]
