"""What each change of a key does to its lease or time to live."""

import pytest

from raycons.runtime.state_machines.kv.commands import (
    Append,
    CompareAndSwap,
    Delete,
    DeleteDeferred,
    Failed,
    FailureCode,
    Put,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    DeferredWrite,
    Increment,
    Incremented,
    PutAttached,
    Revoked,
    RevokeLease,
    WriteWithTtl,
)
from raycons.runtime.state_machines.kv.formats import AnyOperation

from .test_leases import SECOND_US, Group

CONTINUING: list[AnyOperation] = [
    Increment(b"n", 1),
    Append(b"n", b"0"),
    Txn((), (Append(b"n", b"0"),), ()),
    WriteWithTtl(Increment(b"n", 1), 100 * SECOND_US),
]
REPLACING: list[AnyOperation] = [
    Put(b"n", b"2"),
    CompareAndSwap(b"n", b"1", b"2"),
    Txn((), (Put(b"n", b"2"),), ()),
]


@pytest.mark.parametrize("change", CONTINUING)
def test_a_change_of_the_value_keeps_the_time_to_live_and_the_lease(change: AnyOperation) -> None:
    group = Group()
    group.do(PutAttached(Put(b"n", b"1"), ttl_us=2 * SECOND_US))
    group.pass_time(SECOND_US)
    group.do(change, version=3)
    assert group.get(b"n") in (b"2", b"10")
    group.pass_time(2 * SECOND_US)
    assert group.get(b"n") is None
    lease = group.lease()
    group.do(PutAttached(Put(b"n", b"1"), lease))
    group.do(change, version=3)
    group.pass_time(9 * SECOND_US)
    assert group.get(b"n") in (b"2", b"10")
    group.pass_time(2 * SECOND_US)
    assert group.get(b"n") is None


@pytest.mark.parametrize("change", CONTINUING[:3])
def test_older_entries_keep_their_meaning(change: AnyOperation) -> None:
    group = Group()
    group.do(PutAttached(Put(b"n", b"1"), ttl_us=SECOND_US))
    group.do(change, version=2)
    group.pass_time(2 * SECOND_US)
    assert group.get(b"n") in (b"2", b"10")


@pytest.mark.parametrize("change", REPLACING)
def test_a_new_value_stays_for_good(change: AnyOperation) -> None:
    group = Group()
    group.do(PutAttached(Put(b"n", b"1"), ttl_us=SECOND_US))
    group.do(change, version=3)
    group.pass_time(2 * SECOND_US)
    assert group.get(b"n") == b"2"


def test_a_counter_lives_for_its_time_from_the_first_addition() -> None:
    group = Group()
    for total in (1, 2, 3):
        added = group.do(WriteWithTtl(Increment(b"n", 1), 3 * SECOND_US), version=3)
        assert isinstance(added, Incremented)
        assert added.value == total
        group.pass_time(SECOND_US)
    group.pass_time(1)
    assert group.get(b"n") is None


def test_a_swap_and_an_append_can_have_a_time_to_live_too() -> None:
    group = Group()
    group.do(WriteWithTtl(CompareAndSwap(b"n", None, b"1"), SECOND_US), version=3)
    group.do(WriteWithTtl(CompareAndSwap(b"n", b"1", b"2"), 3 * SECOND_US), version=3)
    group.do(
        WriteWithTtl(CompareAndSwap(b"n", b"1", b"3"), SECOND_US), version=3
    )  # it changes nothing
    group.do(WriteWithTtl(Append(b"log", b"a"), SECOND_US), version=3)
    group.pass_time(2 * SECOND_US)
    assert (group.get(b"n"), group.get(b"log")) == (b"2", None)
    group.pass_time(2 * SECOND_US)
    assert group.get(b"n") is None


def test_what_is_refused_has_no_time_to_live() -> None:
    group = Group()
    group.do(Put(b"n", b"text"))
    refused = group.do(WriteWithTtl(Increment(b"n", 1), SECOND_US), version=3)
    assert isinstance(refused, Failed)
    refused = group.do(WriteWithTtl(Increment(b"n", 1), SECOND_US, ((7, 1),)), version=3)
    assert isinstance(refused, Failed)
    assert refused.reason is FailureCode.NOT_HELD
    for ttl_us in (0, -1):
        refused = group.do(WriteWithTtl(Increment(b"m", 1), ttl_us), version=3)
        assert isinstance(refused, Failed)
    group.pass_time(2 * SECOND_US)
    assert (group.get(b"n"), group.get(b"m")) == (b"text", None)
    group.do(Delete(b"n"))


@pytest.mark.slow
def test_a_new_counter_does_not_inherit_the_end_of_a_deleted_one() -> None:
    group = Group()
    for number in range(3000):
        group.do(PutAttached(Put(b"n%d" % number, b"1"), ttl_us=SECOND_US))
    deleted = group.do(DeferredWrite(Delete(b"n", b"o")), version=3)
    assert isinstance(deleted, DeleteDeferred)  # the members have not removed the records yet
    group.do(Increment(b"n2999", 7), version=3)
    group.do(Txn((), (Append(b"n2998", b"7"),), ()), version=3)
    group.pass_time(2 * SECOND_US)
    assert (group.get(b"n2999"), group.get(b"n2998"), group.get(b"n1")) == (b"7", b"7", None)


def test_the_end_of_a_lease_changes_nothing_if_its_keys_are_deleted() -> None:
    group = Group()
    lease = group.lease()
    group.do(PutAttached(Put(b"n", b"1" * 300_000), lease))
    deleted = group.do(DeferredWrite(Delete(b"n", b"o")), version=3)
    assert isinstance(deleted, DeleteDeferred)  # the members have not removed the record yet
    ended = group.do(RevokeLease(lease), version=3)
    assert ended == Revoked(deleted.revision, True)
