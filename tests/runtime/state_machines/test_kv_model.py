"""The key-value state machine compared with a simple model."""

from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from raycons.features.kv.pages import RangePager
from raycons.runtime.state_machines.contract import VERSION, Command, Table
from raycons.runtime.state_machines.kv import KeyValueMachine, KeyValueSettings, keys, records
from raycons.runtime.state_machines.kv.commands import (
    Append,
    Compact,
    Compare,
    CompareAndSwap,
    Delete,
    DeleteDeferred,
    DeleteDone,
    Failed,
    Operation,
    Put,
    Queries,
    Range,
    RangeDone,
    Relation,
    Result,
    Results,
    Sweep,
    SweepDone,
    Target,
    Txn,
    TxnDone,
)
from raycons.runtime.state_machines.kv.coordination import (
    ApplyDeferred,
    DeferredWrite,
    DeletedCount,
    GetDeletedCount,
    GrantLease,
    LeaseGranted,
    PutAttached,
    Revoked,
    RevokeLease,
)
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyResults, Replies
from raycons.runtime.state_machines.kv.mvcc import undo, versions

from .dict_state import DictState, live_rows, rows
from .reference import Reference

# Few keys, so that they meet often; with the bytes that a wrong order or escape would confuse.
user_keys = st.sampled_from(
    [b"a", b"a\0", b"a\0\0", b"a\0\1", b"a\0\xff", b"a\1", b"ab", b"b", b"\0", b"\xff", b"\xff\xff"]
)
ends = st.none() | st.just(b"") | user_keys
values = st.sampled_from([b"", b"x", b"y", b"long" * 20])
revisions = st.integers(0, 40)

puts = st.builds(Put, user_keys, values)
appends = st.builds(Append, user_keys, values)
deletes = st.builds(Delete, user_keys | st.just(b""), ends).filter(
    lambda d: d.key or d.end is not None
)
ranges = st.builds(
    Range,
    user_keys | st.just(b""),
    ends,
    limit=st.integers(0, 3),
    revision=st.just(0) | revisions,
    keys_only=st.booleans(),
    count_only=st.booleans(),
    descending=st.booleans(),
    uncounted=st.booleans(),
).filter(lambda r: r.key or r.end is not None)
compares = st.builds(
    Compare,
    user_keys,
    st.just(Target.VALUE),
    st.sampled_from(Relation),
    st.none() | values,
) | st.builds(
    Compare,
    user_keys,
    st.sampled_from([Target.VERSION, Target.CREATE_REVISION, Target.MOD_REVISION]),
    st.sampled_from(Relation),
    st.integers(0, 4),
)
branches = st.lists(puts | appends | deletes | ranges, max_size=4).map(tuple)
txns = st.builds(Txn, st.lists(compares, max_size=2).map(tuple), branches, branches)
swaps = st.builds(CompareAndSwap, user_keys, st.none() | values, values)
operations: st.SearchStrategy[Operation] = (
    puts
    | puts
    | appends
    | deletes
    | ranges
    | swaps
    | txns
    | st.builds(Compact, revisions)
    | st.builds(Sweep, st.integers(1, 3))
)


def without_message(result: Result) -> Result:
    if isinstance(result, Failed):
        return msgspec.structs.replace(result, message="")
    return result


class AgainstReference(RuleBasedStateMachine):
    defers = False  # whether deletions of ranges are carried out later

    def __init__(self) -> None:
        super().__init__()
        self.state = DictState()
        self.restart()
        self.reference = Reference()
        self.index = 0
        self.deleted: dict[int, int] = {}  # by each range deletion

    def do(self, *batch: AnyOperation) -> AnyResults:
        self.index += 1
        data = msgspec.msgpack.encode(batch)
        answer = self.machine.apply(Command(self.index, 1, 0, 3 if self.defers else 1, data))
        return msgspec.msgpack.decode(answer, type=AnyResults)

    @rule(batch=st.lists(operations, min_size=1, max_size=6))
    def apply(self, batch: list[Operation]) -> None:
        sent = [
            DeferredWrite(each) if self.defers and isinstance(each, Delete | Txn) else each
            for each in batch
        ]
        for operation, result in zip(batch, self.do(*sent), strict=True):
            expected = self.reference.do(operation)
            if expected is None:
                assert isinstance(result, SweepDone)
            else:
                assert self.counted(without_message(result), expected) == expected

    def counted(self, result: Any, expected: Any) -> Any:
        """`result` with the expected number for each range deletion, which `erase_it_all`
        checks.
        """
        if isinstance(result, DeleteDeferred):
            self.deleted[result.deletion] = expected.deleted
            return DeleteDone(result.revision, expected.deleted)
        if isinstance(result, TxnDone) and isinstance(expected, TxnDone):
            steps = tuple(map(self.counted, result.results, expected.results, strict=False))
            return msgspec.structs.replace(result, results=steps)
        return result

    @rule(keys=st.lists(user_keys, min_size=1, max_size=4, unique=True), value=values)
    def end_a_lease(self, keys: list[bytes], value: bytes) -> None:
        """Some keys vanish with their lease, unless somebody sets them before."""
        if not self.defers:
            return
        (lease,) = self.do(GrantLease(1))
        assert isinstance(lease, LeaseGranted)
        for key in keys:
            self.do(PutAttached(Put(key, value), lease.lease))
            self.reference.do(Put(key, value))
        spared = min(keys)
        self.apply([Put(spared, value), Delete(max(keys), b"")])
        left = [key for key in keys if key != spared and key in self.reference.history[-1]]
        (ended,) = self.do(RevokeLease(lease.lease))
        self.reference.do(Txn((), tuple(map(Delete, left)), ()))
        assert ended == Revoked(self.reference.revision, True)

    @rule(records=st.integers(1, 3))
    def erase(self, records: int) -> None:
        if self.defers:
            (done,) = self.do(ApplyDeferred(records))
            assert isinstance(done, SweepDone)

    @rule()
    def erase_it_all(self) -> None:
        while self.defers and self.do(ApplyDeferred(2)) != (SweepDone(0, True),):
            pass
        for deletion, expected in self.deleted.items():
            answer = self.machine.query(msgspec.msgpack.encode([GetDeletedCount(deletion)]))
            assert msgspec.msgpack.decode(answer, type=Replies) == (DeletedCount(expected, True),)

    @rule(batch=st.lists(ranges, min_size=1, max_size=4))
    def query(self, batch: list[Range]) -> None:
        before = rows(self.state)
        answer = self.machine.query(msgspec.msgpack.encode(batch))
        results = msgspec.msgpack.decode(answer, type=Results)
        assert [without_message(r) for r in results] == [self.reference.do(r) for r in batch]
        assert rows(self.state) == before

    @rule(asked=ranges)
    def query_in_parts(self, asked: Range) -> None:
        """The parts of a range, each a query of its own, are the range at the first revision."""
        expected = self.reference.do(msgspec.structs.replace(asked, limit=0, uncounted=False))
        pages, counted, pairs = RangePager(msgspec.structs.replace(asked, limit=0)), 0, []
        while pages.query is not None:
            answer = self.machine.query(msgspec.msgpack.encode([pages.query]))
            (part,) = msgspec.msgpack.decode(answer, type=Results)
            if isinstance(part, Failed):
                assert without_message(part) == expected
                return
            assert isinstance(part, RangeDone)
            pages.advance(part)
            counted += part.count
            pairs += part.pairs
        assert isinstance(expected, RangeDone)
        assert (tuple(pairs), counted) == (expected.pairs, expected.count)

    @rule()
    def restart(self) -> None:
        self.machine = KeyValueMachine(
            self.state, KeyValueSettings(short_range=1, short_lease=1, short_txn=1, part_work=12)
        )
        self.machine.load()

    @rule()
    def sweep_it_all(self) -> None:
        for _ in range(1000):
            body = self.machine.due_command(0)
            if body is None:
                break
            self.index += 1
            self.machine.apply(Command(self.index, 1, 0, VERSION, body))
        assert self.machine.due_command(0) is None
        # A page that is half dead is left, with the dead landmarks that its items set.
        live = self.machine.liveness()
        named = {
            undo.landmark_of(item)
            for table, stored_key, page in rows(self.state)
            if table is Table.HISTORY and stored_key.startswith(keys.PAGE)
            for item in undo.items_of(page)
        }
        dead = {key for table, key, value in rows(self.state) if not live(table, key, value)}
        assert dead - named <= {keys.SWEEP}

    @invariant()
    def every_readable_revision_is_as_it_was(self) -> None:
        readable = range(max(self.reference.compacted, 1), self.reference.revision + 1)
        queries: Queries = tuple(Range(b"", b"", revision=r) for r in readable)
        answer = self.machine.query(msgspec.msgpack.encode(queries))
        results = msgspec.msgpack.decode(answer, type=Results)
        assert list(results) == [self.reference.do(query) for query in queries]


AgainstReference.TestCase.settings = settings(
    max_examples=60, stateful_step_count=25, derandomize=True
)


@pytest.mark.slow
class TestAgainstReference(AgainstReference.TestCase):  # type: ignore[misc,valid-type]
    """With pages as they are."""


@pytest.mark.slow
class TestWithErasures(AgainstReference.TestCase):  # type: ignore[misc,valid-type]
    """With deletions that are carried out later, while others read and write."""

    def setUp(self) -> None:
        for owner, name, value in (
            (AgainstReference, "defers", True),
            (versions, "_MAX_INTERVALS", 2),
        ):
            patched = patch.object(owner, name, value)
            patched.start()
            self.addCleanup(patched.stop)
        super().setUp()


@pytest.mark.slow
class TestWithSmallPages(AgainstReference.TestCase):  # type: ignore[misc,valid-type]
    """With pages of two items, so that a command, and a revision, has several; more landmarks."""

    def setUp(self) -> None:
        small = (
            (undo, "PAGE_ITEMS", 2),
            (undo, "_NEAR_PAGES", 1),
            (records, "MILESTONE", 2),
            (versions, "MILESTONE", 2),
        )
        for module, name, value in small:
            patched = patch.object(module, name, value)
            patched.start()
            self.addCleanup(patched.stop)
        super().setUp()


@pytest.mark.slow
@given(
    st.lists(operations.filter(lambda op: not isinstance(op, Sweep)), max_size=30),
    st.lists(st.integers(0, 3), min_size=30, max_size=30),
)
@settings(max_examples=100, derandomize=True)
def test_live_state_is_the_same_whatever_the_sweeps(
    batch: list[Operation], sweeps: list[int]
) -> None:
    swept, unswept = DictState(), DictState()
    one = KeyValueMachine(swept, KeyValueSettings(sweep_records=2))
    other = KeyValueMachine(unswept)
    for index, operation in enumerate(batch):
        command = Command(index, 1, 0, 1, msgspec.msgpack.encode((operation,)))
        assert one.apply(command) == other.apply(command)
        for _ in range(sweeps[index]):
            one.apply(msgspec.structs.replace(command, data=msgspec.msgpack.encode((Sweep(2),))))
        assert live_rows(swept, one) == live_rows(unswept, other)
