"""Random commands on queues: a replica that restarts all the time stays equal to a steady one."""

import random
from collections import Counter
from typing import Any

import msgspec
import pytest

from raycons.runtime.state_machines.kv import KeyValueSettings
from raycons.runtime.state_machines.kv.commands import Put, Txn
from raycons.runtime.state_machines.kv.coordination import (
    ApplyDeferred,
    ClaimState,
    ExpireDue,
    GetQueueLengths,
    GrantLease,
    LeaseGranted,
    ListClaims,
    Release,
    RetryOrDiscardAll,
    RevokeLease,
)
from raycons.runtime.state_machines.kv.format3 import PushDeduplicated, ResumeClaim, TakeAnother
from raycons.runtime.state_machines.kv.formats import AnyResults, Replies
from raycons.runtime.state_machines.kv.queues import ready_items, table
from raycons.runtime.state_machines.kv.queues.messages import (
    Disposition,
    Enqueue,
    Enqueued,
    EnqueueOptions,
    ExtendClaims,
    FinishItems,
    FireTimers,
    ItemState,
    ListItems,
    Postpone,
    QueueTransaction,
    RejectItems,
    RetryOrDiscard,
    SetPaused,
    TakeMany,
    TakeShared,
)

from .dict_state import rows
from .test_leases import Group

NAME = b"jobs"


class Programs:
    """Makes operations, most of which are about what earlier ones have made."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.leases, self.item_ids = [0], [0]
        self.claims, self.tokens = [(0, 1)], [(0, 1)]  # each with its lease
        self.number = 1

    def operation(self) -> Any:
        pick = self.random.choice
        lease, number, waits = pick(self.leases[-2:]), self.number, pick([True, False])
        owner, old = pick(self.claims[-6:])
        self.number += 4
        terms = EnqueueOptions(
            pick([0, 0, 1, -1]), pick([0, 0, 9]), pick([0, 12, 40]), pick([0, 5])
        )
        key = b"%d" % self.random.randrange(99)
        put = Enqueue(NAME, *pick([((b"a",), (key,)), ((b"b",) * pick([1, 4]), ())]), terms)
        limits = pick([0, 0, 30]), pick([0, 1, 2]), pick([1, 3]), pick([(), (4, 20)])
        take = TakeMany(lease, number, NAME, waits, *limits)
        shared = TakeShared(lease, number, NAME, waits, *limits, pick([True, False]))
        finish = FinishItems(
            owner, (old, old + 1)[: pick([1, 2])], pick([*Disposition]), error="why"
        )
        settle = RetryOrDiscard(NAME, (pick(self.item_ids[-12:]),), waits)
        together = QueueTransaction(Txn((), (Put(b"k", b"v"),), ()), (put, finish, settle), ())
        rare = [
            GrantLease(10**9),
            GrantLease(10**9),
            RevokeLease(lease),
            ExpireDue(),
            ApplyDeferred(1),
            RetryOrDiscardAll(NAME, waits),
        ]
        rare.append(RejectItems(owner, (old,), Disposition.FAILED))
        rare.append(Postpone(owner, (old,), Disposition.DECLINED, after_us=pick([-1, 9])))
        rare.append(SetPaused(NAME, pick([True, False, False])))
        rare.append(ExtendClaims(((owner, old), (owner, old + 1)), pick([-1, 9, 60])))
        old_ones = [Release(owner, old), PushDeduplicated(NAME, b"c", key)]
        others = [
            TakeAnother(owner, number, NAME, old),
            ResumeClaim(lease, number, *pick(self.tokens[-4:])),
        ]
        often = [put, take, shared, finish, finish, settle, together, FireTimers()]
        return pick([*often, *often, *rare, *old_ones, *others])

    def note(self, operation: Any, result: Any) -> None:
        if isinstance(result, LeaseGranted):
            self.leases.append(result.lease)
        elif isinstance(result, Enqueued):
            self.item_ids.append(result.first)
        elif isinstance(result, ClaimState) and (result.token or result.waits):
            self.claims.append((operation.lease, operation.number))
            self.tokens.append((operation.lease, result.token))
            assert not result.waits or getattr(operation, "waits", False)


def check_listings(group: Group) -> None:
    """The lengths are those of the items, and no living claim waits beside a free item for ever."""
    asked = msgspec.msgpack.encode((ListItems(NAME), GetQueueLengths(NAME), ListClaims(NAME)))
    replies: Any = msgspec.msgpack.decode(group.machine.query(asked), type=Replies)
    contents, lengths, who = replies
    stages = Counter(item.stage for item in contents.items)
    for each in lengths.queues if len(contents.items) < 100 else ():
        counted = [
            stages[s]
            for s in (ItemState.FREE, ItemState.TAKEN, ItemState.DEAD_LETTER, ItemState.DELAYED)
        ]
        assert [each.free, each.taken, each.aside, each.delayed] == counted
    is_paused = any(each.paused for each in lengths.queues)
    if stages[ItemState.FREE] and not is_paused and not all(claim.token for claim in who.claims):
        assert group.machine.due_command(group.now_us) is not None


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_restarts_change_no_answer_and_no_record(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ready_items, "_LOOK_AHEAD", 2)
    monkeypatch.setattr(ready_items, "_MAX_KEPT", 3)
    monkeypatch.setattr(table, "_MAX_TIMED", 2)
    limits = KeyValueSettings(short_lease=2)
    steady, restarted, programs = Group(limits), Group(limits), Programs(seed)
    for _ in range(200):
        operations = [programs.operation() for _ in range(programs.random.choice([1, 1, 4]))]
        body = msgspec.msgpack.encode(operations)
        steady.now_us = restarted.now_us = steady.now_us + programs.random.choice([0, 1, 3, 15])
        answer = steady.apply(body)
        restarted.restart()
        assert restarted.apply(body) == answer
        assert rows(restarted.state) == rows(steady.state)
        for each in zip(operations, msgspec.msgpack.decode(answer, type=AnyResults), strict=True):
            programs.note(*each)
        check_listings(steady)
