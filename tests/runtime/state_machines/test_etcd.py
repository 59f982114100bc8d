"""The operations for clients of etcd, where a comparison with etcd does not reach."""

import random
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from raycons.runtime.state_machines.contract import Table
from raycons.runtime.state_machines.kv import KeyValueSettings
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compact,
    Failed,
    FailureCode,
    Put,
    Relation,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import DeferredWrite, PutAttached, RevokeLease
from raycons.runtime.state_machines.kv.etcd import transactions
from raycons.runtime.state_machines.kv.etcd.messages import (
    CompareTarget,
    EtcdCompact,
    EtcdCompare,
    EtcdDelete,
    EtcdLeaseGrant,
    EtcdLeaseInspect,
    EtcdLeaseList,
    EtcdLeaseRenew,
    EtcdLeaseRevoke,
    EtcdPut,
    EtcdRange,
    EtcdRangeResult,
    EtcdTxn,
    EtcdTxnResult,
    GetEvents,
    InitRevision,
    RangeDeferred,
)
from raycons.runtime.state_machines.kv.formats import AnyResults, Replies
from raycons.runtime.state_machines.kv.keys import SWEEP
from raycons.runtime.state_machines.kv.mvcc import history_details

from .dict_state import rows
from .test_leases import SECOND_US, TTL_US, Group

ALL = EtcdRange(b"\0", b"")


@pytest.fixture
def group() -> Group:
    return Group()


def do(group: Group, *steps: Any) -> Any:
    return group.do(EtcdTxn((), steps))


def show(group: Group, asked: EtcdRange) -> Any:
    answer = group.machine.query(msgspec.msgpack.encode((asked,)))
    return msgspec.msgpack.decode(answer, type=AnyResults)[0]


def events(group: Group, after: int, **flags: bool) -> Any:
    answer = group.machine.query(msgspec.msgpack.encode((GetEvents(b"\0", b"", after, **flags),)))
    return msgspec.msgpack.decode(answer, type=Replies)[0]


def leases_at(group: Group, revision: int) -> dict[bytes, int]:
    return {pair.key: pair.lease for pair in show(group, EtcdRange(b"\0", b"", 0, revision)).pairs}


def fill(group: Group, count: int) -> None:
    group.do(Txn((), tuple(Put(b"key/%05d" % number, b"") for number in range(count)), ()))


def test_an_entry_of_format_3_cannot_have_these_operations(group: Group) -> None:
    assert isinstance(group.do(InitRevision(), version=3), Failed)
    assert group.machine.revision == 0


def test_an_entry_of_format_3_stores_no_history_details(group: Group) -> None:
    group.do(PutAttached(Put(b"a", b""), group.lease()), version=3)
    group.do(Put(b"a", b""), version=3)
    assert not stored_details(group)


def test_only_an_empty_store_takes_a_revision_to_begin(group: Group) -> None:
    assert [group.do(InitRevision()).revision for _ in range(2)] == [1, 1]


def test_a_renewal_of_an_ended_lease_does_not_reach_the_next_one_of_its_name(group: Group) -> None:
    old = group.do(EtcdLeaseGrant(7, TTL_US)).lease
    group.pass_time(TTL_US + 1)
    new = group.do(EtcdLeaseGrant(7, TTL_US)).lease
    group.restart()
    group.pass_time(TTL_US - SECOND_US)
    assert group.do(EtcdLeaseRenew(7, old)).lease == 0
    assert group.do(EtcdLeaseInspect(7)).left_us == SECOND_US
    assert group.do(EtcdLeaseRenew(7, new)).lease == new != old


def test_a_lease_without_a_name_is_known_by_its_id(group: Group) -> None:
    own, named = group.lease(), group.do(EtcdLeaseGrant(7, 2 * TTL_US)).lease
    do(group, EtcdPut(b"a", b"", own))
    group.do(PutAttached(Put(b"b", b""), own))
    assert group.do(EtcdLeaseList()).names == (own, 7)
    assert group.do(EtcdLeaseInspect(own, keys=True)).keys == (b"a", b"b")
    assert group.do(EtcdLeaseGrant(own, TTL_US)).reason is FailureCode.LEASE_EXISTS
    assert group.do(EtcdLeaseInspect(named)).lease == 0
    group.do(RevokeLease(own))
    assert show(group, ALL).pairs == ()


def test_an_append_keeps_the_name_of_the_lease(group: Group) -> None:
    group.do(EtcdLeaseGrant(-7, TTL_US))
    do(group, EtcdPut(b"a", b"1", -7))
    group.do(Append(b"a", b"2"))
    assert leases_at(group, 1) == leases_at(group, 0) == {b"a": -7}


@pytest.mark.parametrize("how", ["lease", "range", "transaction"])
def test_the_history_has_the_leases_of_keys_that_end_in_slices(how: str) -> None:
    group = Group(KeyValueSettings(short_lease=2, short_range=2, short_txn=2, carried_records=2))
    keys = [b"%d" % number for number in range(6)]
    group.do(EtcdLeaseGrant(7, TTL_US))
    do(group, *(EtcdPut(key, b"", 7) for key in keys))
    if how == "lease":
        group.do(EtcdLeaseRevoke(7))
    elif how == "range":
        do(group, EtcdDelete(b"0", b""))
    else:
        group.do(DeferredWrite(Txn((), tuple(Put(key, b"") for key in keys), ())))
    slices = 0
    while True:
        group.restart()
        assert leases_at(group, 1) == dict.fromkeys(keys, 7)
        assert [each.lease for each in events(group, 0).changes] == [7] * 6 + [0] * 6
        if (body := group.machine.due_command(group.now_us)) is None:
            break
        group.apply(body)
        slices += 1
    assert slices >= 3


def stored_details(group: Group) -> list[tuple[bytes, bytes]]:
    return [
        row
        for row in group.state.scan(Table.HISTORY, b"", b"\xff")
        if row[0][:1] in history_details.PREFIXES
    ]


def test_sweeps_delete_the_history_details_that_no_revision_needs() -> None:
    group = Group(KeyValueSettings(sweep_records=3))
    group.do(EtcdLeaseGrant(7, TTL_US))
    do(group, *(EtcdPut(b"kept/%d" % number, b"", 7) for number in range(5)))
    for _ in range(10):
        do(group, EtcdPut(b"b", b"", 7), EtcdPut(b"a", b"", 7))
    do(group, EtcdPut(b"c", b""))
    compacted = group.machine.revision
    do(group, EtcdDelete(b"kept/", b"kept0"))
    group.do(Compact(compacted))
    live = group.machine.liveness()
    needed = [row for row in stored_details(group) if live(Table.HISTORY, *row)]
    group.pass_time(1)
    assert stored_details(group) == needed
    assert len(needed) == 5
    assert leases_at(group, compacted)[b"kept/4"] == 7


def test_changes_can_be_watched_from_the_oldest_revision_that_can_be_read(group: Group) -> None:
    for _ in range(3):
        do(group, EtcdPut(b"a", b""))
    group.do(EtcdCompact(3))
    group.restart()
    assert show(group, EtcdRange(b"a", revision=2)).reason is FailureCode.COMPACTED
    assert [each.revision for each in events(group, 2).changes] == [3]
    assert events(group, 1).reason is FailureCode.COMPACTED


def test_a_follower_of_all_changes_outlives_a_compaction_while_they_are_in_memory(
    group: Group,
) -> None:
    for _ in range(3):
        do(group, EtcdPut(b"a", b""))
    group.do(Compact(3))
    assert len(events(group, 1, follows=True).changes) == 2
    group.restart()
    assert events(group, 1, follows=True).reason is FailureCode.COMPACTED


def test_long_ranges_before_and_after_the_writes_are_postponed(group: Group) -> None:
    fill(group, 1500)
    done = do(group, ALL, EtcdDelete(b"key/", b"key0", previous=True), EtcdPut(b"a", b""), ALL)
    before, removed, _, after = done.results
    assert before == removed.previous == RangeDeferred(1, 1)
    assert after == RangeDeferred(2, 2)
    assert (show(group, EtcdRange(b"\0", b"", revision=1)).count, show(group, ALL).count) == (
        1500,
        1,
    )


def test_a_long_range_between_writes_is_read_at_once_or_refused(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(group, 1500)
    between = do(group, EtcdPut(b"a", b""), ALL, EtcdPut(b"b", b"")).results[1]
    assert isinstance(between, EtcdRangeResult)
    assert len(between.pairs) == 1501
    monkeypatch.setattr(transactions, "MAX_READ", 1500)
    assert (
        do(group, EtcdPut(b"c", b""), ALL, EtcdPut(b"d", b"")).reason
        is FailureCode.ANSWER_TOO_LARGE
    )
    assert group.get(b"c") is None


def test_previous_values_beyond_the_size_of_an_answer_are_refused(group: Group) -> None:
    keys = [b"%d" % number for number in range(8)]
    for key in keys:
        group.do(Put(key, bytes(1 << 20)))
    refused = do(group, *(EtcdPut(key, b"", previous=True) for key in keys))
    assert refused.reason is FailureCode.ANSWER_TOO_LARGE
    assert group.machine.revision == len(keys)


def test_a_large_value_is_postponed_and_many_deletions_are_left_for_later(group: Group) -> None:
    fill(group, 1800)
    group.do(Put(b"large", bytes(1 << 20)))
    parts = [
        EtcdDelete(b"key/%05d" % first, b"key/%05d" % (first + 600)) for first in (0, 600, 1200)
    ]
    large, *removed = do(group, EtcdRange(b"large"), *parts).results
    assert large == RangeDeferred(2, 2)
    assert [each.deletion is not None for each in removed] == [False, True, True]


def test_a_sweep_without_history_details_stores_what_earlier_releases_store(group: Group) -> None:
    group.do(Put(b"a", b""))
    group.do(Compact(1))
    group.pass_time(1)
    assert len(msgspec.msgpack.decode(group.state.get(Table.CURRENT, SWEEP))) == 2


def test_conditions_test_a_limited_number_of_keys(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transactions, "MAX_TESTED", 100)
    fill(group, 101)
    exist = EtcdCompare(b"key/", b"", CompareTarget.VERSION, Relation.GREATER, 0)
    assert group.do(EtcdTxn((exist,), ())).reason is FailureCode.ANSWER_TOO_LARGE


keys = st.sampled_from([b"", b"a", b"b", b"c", b"k" * 9000])
ends = st.sampled_from([None, b"", b"a", b"c"])
numbers = st.sampled_from([-(2**63), -1, 0, 0, 1, 2, 7, 2**63, 2**64 - 1])
flags = st.booleans()
conditions = st.builds(
    EtcdCompare,
    keys,
    ends,
    st.sampled_from(CompareTarget),
    st.sampled_from(Relation),
    numbers | keys,
)
steps = st.recursive(
    st.builds(EtcdPut, keys, keys, numbers, flags, flags, flags)
    | st.builds(EtcdDelete, keys, ends, flags)
    | st.builds(EtcdRange, keys, ends, numbers, numbers, flags, flags, flags, flags, flags),
    lambda inner: st.builds(
        EtcdTxn, st.lists(conditions, max_size=2), *[st.lists(inner, max_size=3)] * 2
    ),
    max_leaves=6,
)
operations = st.one_of(
    st.builds(EtcdTxn, st.just(()), st.lists(steps, max_size=4)),
    st.builds(EtcdLeaseGrant, numbers, numbers),
    st.builds(EtcdLeaseRenew, numbers, numbers),
    st.builds(EtcdLeaseRevoke, numbers),
    st.builds(EtcdLeaseInspect, numbers, flags),
    st.builds(EtcdCompact, numbers),
)


@pytest.mark.slow
@settings(max_examples=60, deadline=None)
@given(st.lists(operations, max_size=6))
def test_any_operation_is_answered_and_a_refused_one_changes_nothing(drawn: list[Any]) -> None:
    group = Group()
    group.do(EtcdLeaseGrant(7, TTL_US))
    do(group, EtcdPut(b"a", b"1", 7), EtcdPut(b"b", b"2"))
    for operation in drawn:
        before = rows(group.state)
        result = group.do(operation)
        if isinstance(result, Failed):
            assert rows(group.state) == before
        elif isinstance(result, EtcdTxnResult):
            assert result.revision == group.machine.revision


def random_operation(draw: random.Random, revision: int) -> Any:
    key, name = b"%d" % draw.randrange(8), draw.randrange(1, 4)
    some = [b"%d" % number for number in draw.sample(range(8), 4)]
    return draw.choice(
        [
            EtcdLeaseGrant(name, draw.choice((SECOND_US, TTL_US))),
            EtcdLeaseGrant(name, TTL_US),
            EtcdLeaseRevoke(name),
            EtcdTxn((), tuple(EtcdPut(each, b"", name) for each in some)),
            EtcdTxn((), tuple(EtcdPut(each, b"", name) for each in some)),
            EtcdTxn((), (EtcdPut(key, b"1", keep_lease=True, previous=True), ALL)),
            EtcdTxn((), (EtcdDelete(key, b"", previous=True), EtcdPut(b"+", b"", name))),
            DeferredWrite(Txn((), tuple(Put(each, b"") for each in some), ())),
            Append(key, b"2"),
            Put(key, b""),
            EtcdCompact(max(0, revision - 8)),
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_revision_keeps_its_leases_through_restarts_slices_and_sweeps(seed: int) -> None:
    limits = KeyValueSettings(
        short_lease=2, short_range=2, short_txn=2, carried_records=1, sweep_records=2
    )
    steady, restarted = groups = Group(limits), Group(limits)
    draw, seen = random.Random(seed), {0: ()}
    for _ in range(150):
        due = steady.machine.due_command(steady.now_us) if draw.random() < 0.4 else None
        body = due or msgspec.msgpack.encode((random_operation(draw, steady.machine.revision),))
        restarted.restart()
        assert steady.apply(body) == restarted.apply(body)
        assert rows(steady.state) == rows(restarted.state)
        seen[steady.machine.revision] = show(steady, ALL).pairs
        for revision in seen.keys() & range(steady.machine.compacted + 1, max(seen) + 1):
            assert show(restarted, replace(ALL, revision=revision)).pairs == seen[revision]
        for group in groups:
            group.now_us += SECOND_US // 5


def test_a_condition_sees_the_values_of_raycons_as_empty_from_format_5_on(group: Group) -> None:
    group.do(Put(b"raycons/a", b"secret"))
    guess = EtcdTxn(
        (EtcdCompare(b"raycons/a", None, CompareTarget.VALUE, Relation.EQUAL, b"secret"),), ()
    )
    assert [group.do(guess, version).succeeded for version in (4, 5)] == [(True,), (False,)]


def test_a_new_leader_renews_each_named_lease_once_and_no_other(
    group: Group, monkeypatch: pytest.MonkeyPatch
) -> None:
    def sustain() -> bytes | None:
        return group.machine.keep_alive_command(group.now_us, lambda _: False)

    monkeypatch.setattr("raycons.runtime.state_machines.kv.etcd.operations._MAX_RENEWED", 2)
    unnamed = group.lease()
    for name in range(1, 7):
        group.do(EtcdLeaseGrant(name, TTL_US))
    group.pass_time(TTL_US - SECOND_US)
    group.machine.leader_changed()
    group.do(EtcdLeaseRevoke(6))
    assert sustain() == sustain() is not None  # a proposal may get lost
    for _ in range(3):
        group.apply(sustain())
    assert sustain() is None
    left_us = [group.do(EtcdLeaseInspect(name)).left_us for name in (unnamed, 1, 2, 3, 4, 5)]
    assert left_us == [SECOND_US, *[TTL_US] * 5]
