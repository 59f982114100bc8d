"""A watch gets every change once and in order, from memory as well as from history."""

from itertools import islice
from typing import NamedTuple
from unittest.mock import patch

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raycons.features.kv import watch_feed as feeds
from raycons.features.kv.watch_feed import WatchFeed
from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings
from raycons.runtime.state_machines.kv.commands import (
    Compact,
    Delete,
    Failed,
    FailureCode,
    Operation,
    Put,
    Txn,
)
from raycons.runtime.state_machines.kv.coordination import (
    ApplyDeferred,
    Change,
    ChangesDone,
    ChangesPart,
    DeferredWrite,
    GetChanges,
    GrantLease,
    PutAttached,
    RevokeLease,
)
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.formats import AnyOperation, Replies, Reply

from .dict_state import DictState
from .reference import Reference
from .test_kv_model import ends, operations, user_keys


class Leased(NamedTuple):
    """Keys that are set, and vanish together with their lease."""

    keys: list[bytes]


def sent(batch: list[Operation | Leased], index: int) -> list[AnyOperation]:
    """The operations of an entry, which may leave work for later."""
    operations: list[AnyOperation] = []
    for each in batch:
        if isinstance(each, Leased):
            lease = index * MAX_PER_STEP + len(operations)
            puts = [PutAttached(Put(key, b"leased"), lease) for key in each.keys]
            operations += [GrantLease(1), *puts, RevokeLease(lease)]
        else:
            operations.append(DeferredWrite(each) if isinstance(each, Delete | Txn) else each)
    return operations


def do_all(reference: Reference, batch: list[Operation | Leased]) -> None:
    """Do the same to the model."""
    for each in batch:
        if isinstance(each, Leased):
            for key in each.keys:
                reference.do(Put(key, b"leased"))
            reference.do(Txn((), tuple(map(Delete, each.keys)), ()))
        else:
            reference.do(each)


leased = st.builds(Leased, st.lists(user_keys, min_size=1, unique=True))


def asked(machine: KeyValueMachine, question: GetChanges) -> Reply:
    (reply,) = msgspec.msgpack.decode(
        machine.query(msgspec.msgpack.encode((question,))), type=Replies
    )
    return reply


def do(machine: KeyValueMachine, index: int, *batch: AnyOperation) -> None:
    machine.apply(Command(index, 1, 0, VERSION, msgspec.msgpack.encode(batch)))


def expected(reference: Reference, question: GetChanges) -> tuple[Change, ...]:
    """What differs from each revision to the next."""
    changes = []
    for revision in range(question.after + 1, reference.revision + 1):
        before, now = reference.history[revision - 1], reference.history[revision]
        for key in sorted({*before, *now}):
            new = now.get(key)
            if new is None:
                changes.append(Change(key, None, revision, 0, 0))
            elif new.mod_revision == revision:
                changes.append(Change(key, new.value, revision, new.create_revision, new.version))
    end = question.end
    return tuple(
        change
        for change in changes
        if (change.key == question.key if end is None else question.key <= change.key)
        and (not end or change.key < end)
    )


@pytest.mark.slow
@given(
    st.lists(st.lists(operations, min_size=1, max_size=5), min_size=1, max_size=15),
    user_keys | st.just(b""),
    ends,
    st.integers(0, 30),
    st.sampled_from([0, 600, 1 << 20]),
    st.none() | st.integers(0, 3),
)
@settings(max_examples=300, derandomize=True)
def test_every_change_is_delivered_once_and_in_order(
    batches: list[list[Operation]],
    key: bytes,
    end: bytes | None,
    after: int,
    recent_bytes: int,
    erased: int | None,
) -> None:
    """`erased`: after each batch, so many of the deletions left for later; None: leave none."""
    if not key and end is None:
        key = b"a"
    limits = KeyValueSettings(recent_bytes=recent_bytes, short_range=1, short_txn=1)
    watched, resumed = KeyValueMachine(DictState(), limits), KeyValueMachine(DictState(), limits)
    reference = Reference()
    asked(watched, GetChanges(b"a", None, 0))  # from now on it remembers
    for index, batch in enumerate(batches, 1):
        entry: list[AnyOperation] = [*batch]
        if erased is not None:
            entry = [*sent([*batch], index), *([ApplyDeferred(erased)] if erased else [])]
        do(watched, index, *entry)
        do(resumed, index, *entry)
        do_all(reference, [*batch])
    question = GetChanges(key, end, min(after, reference.revision))
    replies = [asked(watched, question), asked(resumed, question)]
    assert replies[0] == replies[1]
    reply = replies[0]
    if question.after < reference.compacted:
        assert isinstance(reply, Failed)
        assert (reply.reason, reply.bound) == (FailureCode.COMPACTED, reference.compacted)
    else:
        assert reply == ChangesDone(reference.revision, expected(reference, question), False)


@pytest.mark.slow
@given(
    st.lists(st.lists(operations | leased, min_size=1, max_size=5), min_size=1, max_size=12),
    user_keys | st.just(b""),
    ends,
    st.integers(0, 20),
    st.integers(0, 12),
    st.sampled_from([1, 5, 12, 10_000]),
    st.sampled_from([0, 1 << 20]),
)
@settings(max_examples=150, derandomize=True, deadline=None)
def test_the_parts_of_the_history_hold_every_change_whatever_comes_between(
    batches: list[list[Operation | Leased]],
    key: bytes,
    end: bytes | None,
    after: int,
    before: int,
    work: int,
    recent_bytes: int,
) -> None:
    if not key and end is None:
        key = b"a"
    limits = KeyValueSettings(
        recent_bytes=recent_bytes, short_range=1, short_lease=1, short_txn=1, part_work=work
    )
    machine, reference = KeyValueMachine(DictState(), limits), Reference()
    coming = iter(enumerate(batches, 1))

    def go_on(commands: int) -> None:
        for index, batch in islice(coming, commands):
            do(machine, index, *sent(batch, index), ApplyDeferred(1))
            do_all(reference, batch)

    go_on(before)
    feed = WatchFeed(key, end, min(after, reference.revision))
    question = feed.next_request
    with patch.object(feeds, "MAX_BUFFERED_BYTES", 2000):
        while True:
            reply = asked(machine, feed.next_request)
            if isinstance(reply, Failed):
                assert feed.next_request.after < reference.compacted
                return
            assert isinstance(reply, ChangesDone | ChangesPart)
            feed.add_reply(reply)
            if isinstance(reply, ChangesDone):
                break
            go_on(1)
    told = [feed.take()[0] for _ in range(len(feed))]
    up_to = feed.revision
    assert told == [each for each in expected(reference, question) if each.revision <= up_to]


def test_a_deletion_is_not_swallowed_by_a_compaction_before_it() -> None:
    machine = KeyValueMachine(DictState())
    do(machine, 1, Put(b"a", b"1"), Put(b"b", b"1"), Delete(b"a"), Put(b"b", b"2"))
    do(machine, 2, Compact(2))
    body = machine.due_command(0)
    assert body is not None
    machine.apply(Command(3, 1, 0, 1, body))
    reply = asked(machine, GetChanges(b"", b"", 2))
    assert reply == ChangesDone(
        4, (Change(b"a", None, 3, 0, 0), Change(b"b", b"2", 4, 2, 2)), False
    )
    refused = asked(machine, GetChanges(b"", b"", 1))
    assert isinstance(refused, Failed)
    assert refused.reason is FailureCode.COMPACTED


def test_a_long_answer_ends_between_two_revisions_and_goes_on() -> None:
    machine = KeyValueMachine(DictState(), KeyValueSettings(max_queries_bytes=100))
    for index in range(1, 5):
        do(machine, index, Put(b"a", b"x" * 60))
    after, seen = 0, []
    for _ in range(5):
        reply = asked(machine, GetChanges(b"a", None, after))
        assert isinstance(reply, ChangesDone)
        after = reply.revision
        seen += [change.revision for change in reply.changes]
        if not reply.more:
            break
    assert seen == [1, 2, 3, 4]
