"""Questions that a member holds until it has an answer, and the death of the client that asked."""

from typing import Any

import msgspec
import pytest

from raycons.consensus.contract import Refusal
from raycons.runtime.member.protocol import AWAITED, Answer, Read, RefusalCode, Refused
from raycons.runtime.member.serving import pending_polls
from raycons.runtime.member.serving.pending_polls import (
    LONG_POLL_S,
    PendingPolls,
)
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.coordination import (
    ChangesDone,
    GetChanges,
    LeasesRenewed,
    Revoked,
    RevokeLease,
    WaitForLeaseEnd,
)
from raycons.runtime.state_machines.kv.formats import Question, Replies
from tests.runtime.member.test_catching_up import led
from tests.runtime.state_machines.test_leases import Group

CLIENT, OTHER = 7, 8


class Member:
    """A machine that serves clients, and what they were told."""

    def __init__(self) -> None:
        self.group = Group()
        self.watches = PendingPolls(self.group.machine, self)  # type: ignore[arg-type]
        self.told: list[tuple[int, Any]] = []

    def respond(self, client: int, message: Any) -> None:
        self.told.append((client, message))

    def ask(self, client: int, request: int, question: Question, now: float = 0.0) -> None:
        payload = msgspec.msgpack.encode((question,))
        self.watches.add(client, Read(request, 0, AWAITED, payload), now)

    def take(self) -> list[tuple[int, int, Any]]:
        told, self.told = self.told, []
        return [
            (client, answer.request, *msgspec.msgpack.decode(answer.body, type=Replies))
            for client, answer in told
            if isinstance(answer, Answer)
        ]


@pytest.fixture
def member() -> Member:
    return Member()


def test_a_question_is_answered_once_when_there_is_news(member: Member) -> None:
    member.ask(CLIENT, 1, GetChanges(b"a", None, 0))
    member.watches.serve(1.0)
    assert member.take() == []
    member.group.do(Put(b"a", b"1"))
    member.watches.serve(1.0)
    ((client, request, reply),) = member.take()
    assert (client, request, reply.revision) == (CLIENT, 1, 1)
    member.group.do(Put(b"a", b"2"))
    member.watches.serve(2.0)
    assert member.take() == []
    assert not member.watches.in_use


def test_an_idle_watch_is_answered_with_the_current_revision(member: Member) -> None:
    member.ask(CLIENT, 1, GetChanges(b"a", None, 0), now=5.0)
    member.group.do(Put(b"b", b""))
    assert member.watches.next_deadline() == 5.0 + LONG_POLL_S
    member.watches.serve(5.0 + LONG_POLL_S)
    assert member.take() == [(CLIENT, 1, ChangesDone(1, (), False))]
    assert not member.watches.in_use


def test_a_disconnected_client_gets_no_answer(member: Member) -> None:
    member.ask(CLIENT, 1, GetChanges(b"a", None, 0))
    member.ask(OTHER, 1, GetChanges(b"a", None, 0))
    member.watches.disconnected(CLIENT)
    member.group.do(Put(b"a", b"1"))
    member.watches.serve(0.0)
    assert [client for client, *_ in member.take()] == [OTHER]


def test_the_death_of_an_owner_ends_its_lease_after_a_grace(member: Member) -> None:
    lease = member.group.lease()
    member.ask(CLIENT, 1, WaitForLeaseEnd(lease, grace_us=250_000))
    member.watches.disconnected(CLIENT)
    member.watches.serve(3.0)
    assert member.watches.next_deadline() == 3.25
    assert member.watches.due_revocations(3.2) == []
    (command,) = member.watches.due_revocations(3.25)
    (end,) = msgspec.msgpack.decode(command, type=tuple[RevokeLease])
    assert member.group.do(end) == Revoked(0, True)
    assert not member.watches.in_use


def test_an_owner_that_dies_before_its_question_is_confirmed_is_dead_all_the_same(
    member: Member,
) -> None:
    payload = msgspec.msgpack.encode((WaitForLeaseEnd(member.group.lease(), grace_us=250_000),))
    member.watches.disconnected(CLIENT, reads=[Read(1, 0, AWAITED, payload)])
    member.watches.serve(3.0)
    assert len(member.watches.due_revocations(3.25)) == 1


def test_an_owner_that_comes_back_within_the_grace_lives(member: Member) -> None:
    lease = member.group.lease()
    member.ask(CLIENT, 1, WaitForLeaseEnd(lease, grace_us=250_000))
    member.watches.disconnected(CLIENT)
    member.watches.serve(3.0)
    member.ask(OTHER, 1, WaitForLeaseEnd(lease, grace_us=250_000))
    assert member.watches.due_revocations(9.0) == []
    member.group.do(RevokeLease(lease))
    member.watches.serve(9.0)
    assert member.take() == [(OTHER, 1, LeasesRenewed((lease,)))]


def test_an_owner_that_reconnects_before_its_old_connection_ends_lives(member: Member) -> None:
    lease, report = member.group.lease(), member.group.machine.note_held_leases
    for client in (CLIENT, OTHER):
        report(client, msgspec.msgpack.encode((lease,)))
        member.ask(client, 1, WaitForLeaseEnd(lease, grace_us=250_000))
    for client, revocations in ((CLIENT, 0), (OTHER, 1)):
        report(client, b"")
        member.watches.disconnected(client)
        member.watches.serve(3.0)
        assert len(member.watches.due_revocations(9.0)) == revocations


def test_too_many_questions_are_refused(member: Member, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_polls, "MAX_WAITING", 1)
    member.ask(CLIENT, 1, GetChanges(b"a", None, 0))
    member.ask(CLIENT, 2, GetChanges(b"a", None, 0))
    ((_, refused),) = member.told
    assert isinstance(refused, Refused)
    assert (refused.request, refused.code) == (2, RefusalCode.OVERLOADED)


def test_an_owner_is_dead_though_its_leader_was_busy_at_that_moment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world, leader, _ = led()
    engine = world.nodes[leader].engine
    propose, refusals = type(engine.replica).propose, [Refusal("congested", leader)]

    def busy(*arguments: Any) -> Any:
        return refusals.pop() if refusals else propose(*arguments)

    monkeypatch.setattr(type(engine.replica), "propose", busy)
    engine._service.watches.revocation_refused(b"the owner is dead", world.now)
    world.run(1.0)
    assert not refusals
    assert world.nodes[leader].machine.count == 1  # type: ignore[union-attr]
