"""With separate roles, a replica ends the lease of a client only if it has seen it die."""

import pytest

from raycons.consensus.contract import Refusal
from raycons.runtime.member.protocol import AWAITED, Read
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.coordination import GrantLease, WaitForLeaseEnd
from tests.runtime.member.test_replica_batching import CROWD, Group
from tests.runtime.member.test_shared_entries import encode

HOLDER = 1
GRACE_S = 0.25


class Holding(Group):
    """A client holds a lease, and its question waits at the replica."""

    def __init__(self) -> None:
        super().__init__(VERSION)
        self.turn(HOLDER, operation=GrantLease(60_000_000))
        [(granted,)] = self.replies()[HOLDER]
        self._lease = granted.lease
        question = encode((WaitForLeaseEnd(self._lease, int(GRACE_S * 1e6)),))
        self._event(
            "handle_client", HOLDER, Read(100 + HOLDER, 0, AWAITED, question), self.world.now
        )
        self.world.run(0.1)

    def _event(self, name: str, *arguments: object) -> None:
        getattr(self.engine, name)(*arguments)
        self.engine.end_of_turn(self.world.now)

    def disconnect(self, *, died: bool) -> None:
        self._event("client_disconnected", HOLDER, died)

    @property
    def has_lease(self) -> bool:
        return self.engine._machine._inner._leases.revocation_command(self._lease) is not None


def test_the_lease_of_a_dead_client_ends_at_once() -> None:
    group = Holding()
    group.disconnect(died=True)
    group.world.run(GRACE_S / 2)
    assert not group.has_lease


def test_a_client_that_has_only_left_keeps_its_lease() -> None:
    group = Holding()
    group.disconnect(died=False)
    group.world.run(4 * GRACE_S)
    assert group.has_lease


def test_a_refused_revocation_is_forwarded_again(monkeypatch: pytest.MonkeyPatch) -> None:
    group = Holding()
    with monkeypatch.context() as patch:
        patch.setattr(type(group.engine.replica), "propose", lambda *_: Refusal("overloaded", 1))
        group.disconnect(died=True)
        group.world.run(GRACE_S)
    assert group.has_lease
    group.world.run(GRACE_S)
    assert not group.has_lease


def test_a_revocation_follows_the_dead_holders_last_write() -> None:
    group = Holding()
    group.engine.set_load(1.0)
    group.turn(*CROWD[:3])
    group.turn(*CROWD[3:])
    group.replies()
    assert group.turn(HOLDER) == 0  # the busy replica waits for more commands
    group.disconnect(died=True)
    group.engine.tick(group.world.now)
    write, revocation = group.node.forwarded
    assert group.engine._service._forwarded[revocation.request].revocation
    assert group.engine._service._forwarded[write.request].origins == [(HOLDER, 100 + HOLDER)]
