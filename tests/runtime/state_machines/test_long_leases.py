"""A lease with very many keys, locks or items ends at once, and its members' work is spread."""

import msgspec
import pytest

from raycons.runtime.state_machines.contract import Table
from raycons.runtime.state_machines.kv.commands import (
    Compact,
    Failed,
    FailureCode,
    Put,
    Range,
    RangeDone,
    Results,
)
from raycons.runtime.state_machines.kv.coordination import (
    Claim,
    ClaimsListed,
    ClaimState,
    FencedWrite,
    ListClaims,
    Push,
    PutAttached,
    Revoked,
    RevokeLease,
    Take,
)
from raycons.runtime.state_machines.kv.format3 import ResumeClaim
from raycons.runtime.state_machines.kv.formats import AnyOperation, Replies
from raycons.runtime.state_machines.kv.keys import SIZES

from .test_leases import Group

MANY = 3000
WRITES = 3000  # of one command, where all at once would take four for each key


@pytest.fixture
def group() -> Group:
    return Group()


def count(group: Group, revision: int = 0) -> int:
    asked = Range(b"", b"", revision=revision, count_only=True)
    answer = group.machine.query(msgspec.msgpack.encode((asked,)))
    (found,) = msgspec.msgpack.decode(answer, type=Results)
    assert isinstance(found, RangeDone)
    return found.count


def finish(group: Group) -> int:
    """Do what the leader proposes; returns the most writes of one command."""
    most = 0
    while (body := group.machine.due_command(group.now_us)) is not None:
        before = group.state.writes
        group.apply(body)
        most = max(most, group.state.writes - before)
    return most


@pytest.mark.slow
def test_many_keys_vanish_at_one_revision(group: Group) -> None:
    lease = group.lease()
    for number in range(MANY):
        group.do(PutAttached(Put(b"key/%d" % number, b""), lease))
    before = group.state.writes
    assert group.do(RevokeLease(lease)) == Revoked(MANY + 1, True)
    assert group.state.writes - before < 10
    for _ in range(2):
        assert (count(group), count(group, MANY)) == (0, MANY)
        group.restart()
        assert finish(group) < WRITES
    assert not group.machine.has_urgent_work


@pytest.mark.slow
def test_a_compaction_within_a_page_of_the_history_frees_the_keys(group: Group) -> None:
    lease = group.lease()
    for number in range(MANY):
        group.do(PutAttached(Put(b"key/%d" % number, b""), lease))
    group.do(RevokeLease(lease))
    finish(group)
    group.apply(msgspec.msgpack.encode([Put(b"a", b"") for _ in range(4)]))  # of one command
    group.do(Compact(MANY + 3))
    finish(group)
    assert len(group.state.tables[Table.HISTORY].keys() - {SIZES}) == 1


@pytest.mark.slow
def test_entries_of_the_second_format_delete_all_keys_themselves(group: Group) -> None:
    lease = group.lease()
    for number in range(MANY):
        group.do(PutAttached(Put(b"key/%d" % number, b""), lease))
    group.do(RevokeLease(lease), version=2)
    assert not group.machine.has_urgent_work


@pytest.mark.slow
@pytest.mark.parametrize("takes", [False, True])
def test_nobody_holds_what_belonged_to_an_ended_lease(group: Group, takes: bool) -> None:
    ended, other = group.lease(), group.lease()

    def claim(lease: int, number: int, waits: bool = True) -> AnyOperation:
        if takes:
            return Take(lease, number, b"queue", waits)
        return Claim(lease, number, b"lock/%d" % number, waits=waits)

    tokens = []
    for number in range(1, MANY + 1):
        if takes:
            group.do(Push(b"queue", b""))
        claimed = group.do(claim(ended, number))
        assert isinstance(claimed, ClaimState)
        tokens.append(claimed.token)
    assert group.do(claim(other, 7)) == ClaimState(0, True)
    before = group.state.writes
    group.do(RevokeLease(ended))
    assert group.state.writes - before < 10

    refused = group.do(FencedWrite(((ended, 1),), Put(b"a", b"")))
    assert isinstance(refused, Failed)
    assert refused.reason is FailureCode.NOT_HELD
    answer = group.machine.query(msgspec.msgpack.encode((ListClaims(b""),)))
    (holders,) = msgspec.msgpack.decode(answer, type=Replies)
    assert isinstance(holders, ClaimsListed)
    assert [each.token for each in holders.claims] == [0]

    # Whoever asks for the same gets it at once, and so does the owner that comes back.
    mine = group.do(claim(other, 9, waits=False))
    assert isinstance(mine, ClaimState)
    assert mine.token
    resumed = group.do(ResumeClaim(other, 11, ended, tokens[-1]))
    assert isinstance(resumed, ClaimState)
    assert resumed.token

    group.restart()
    assert finish(group) < WRITES
    waited = group.do(claim(other, 7))
    assert isinstance(waited, ClaimState)
    assert waited.token
