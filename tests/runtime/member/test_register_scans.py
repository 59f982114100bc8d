"""A CASPaxos member's scans end, however fast clients add keys."""

from itertools import count
from typing import Any

import pytest

from raycons.consensus.paxos.caspaxos import acceptor
from raycons.consensus.paxos.caspaxos.acceptor import UNKNOWN
from raycons.consensus.paxos.caspaxos.messages import Listing
from raycons.runtime.member.caspaxos import tombstones
from raycons.runtime.state_machines.kv.commands import Put
from tests.runtime.member.register_group import Group


@pytest.mark.parametrize("old", [[b"a", b"b"], [b"a", b"z"]], ids=["last", "in between"])
def test_a_change_of_members_ends_while_keys_rise(
    monkeypatch: pytest.MonkeyPatch, old: list[bytes]
) -> None:
    monkeypatch.setattr(acceptor, "LISTED_AT_ONCE", 1)
    group, numbers = Group(), count()
    group.do(1, *(Put(key, b"old") for key in old))

    def add_a_key_before_each_page(sender: int, to: int, message: Any) -> bool:
        if type(message) is Listing:
            key = b"event/%06d" % next(numbers)
            group.members[to].engine.acceptor.registers.put(key, UNKNOWN)
        return False

    group.loses = add_a_key_before_each_page
    for _ in range(2):  # the second change must not use the first one's list
        new = group.members[group.join(1)].engine
        assert not new.configuration.joint
        assert all(new.acceptor.registers.get(key) for key in old)
        old = [*old, b"later"]
        group.do(1, Put(b"later", b"new"), number=len(old))
    assert not any(member.store._views for member in group.members.values())


@pytest.mark.parametrize("step", [1, -1], ids=["rising", "falling"])
def test_the_scan_for_tombstones_starts_over_while_keys_are_deleted(
    monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    monkeypatch.setattr(tombstones, "COLLECTED_AT_ONCE", 2)
    engine: Any = Group().members[1].engine
    storage, numbers = engine.acceptor.registers, count(500, step)
    leftovers = {b"a", b"z"}
    for turn in range(10):
        for key in leftovers if turn == 1 else ():
            storage.put(key, UNKNOWN)
        for _ in range(2):
            storage.put(b"event/%06d" % next(numbers), UNKNOWN)
        storage.write()
        engine._tombstones._scan_disk(0.0)
    assert leftovers & engine._tombstones._known.keys() >= ({b"a", b"z"} if step > 0 else {b"z"})
