"""CASPaxos with large values: the bytes in flight, and a copy that is interrupted."""

from __future__ import annotations

from collections import Counter
from typing import Any

import msgspec
import pytest

from raycons.config import KIB, MIB
from raycons.consensus.paxos.caspaxos import acceptor, rounds, window
from raycons.consensus.paxos.caspaxos.messages import Accept, Inherit, Listed, Prepare, Query
from raycons.machines.kv.commands import Delete, DeleteDone, Put, Range, Results
from raycons.member.caspaxos import register_storage
from raycons.member.protocol import Read
from tests.member.register_group import Group, encode, results

KEYS = [b"key-%02d" % number for number in range(20)]


def filled(size_bytes: int) -> Group:
    group = Group()
    group.do(1, *(Put(key, bytes(size_bytes)) for key in KEYS))
    return group


def recorded(group: Group, kind: type, *, lost: bool = False) -> list[Any]:
    """The list to which all further messages of this kind are added."""
    messages: list[Any] = []

    def loses(sender: int, to: int, message: Any) -> bool:
        if type(message) is kind:
            messages.append(message)
        return lost and type(message) is kind

    group.loses = loses
    return messages


def test_pages_are_bounded_in_bytes_and_short_ones_skip_no_key() -> None:
    group = filled(1)
    group.down = {1}  # its page will have all keys
    group.do(2, *(Put(key, bytes(300 * KIB)) for key in KEYS), number=2)
    group.do(2, Put(b"key-10a", b"only at 2 and 3"), number=3)
    group.down = set()
    pages = recorded(group, Listed)
    new = group.members[group.join(1)].engine
    assert not new.configuration.joint
    assert max(len({*page.keys} & {*KEYS}) for page in pages) == 2
    assert [*new.acceptor.registers.keys(b"")] == sorted([*KEYS, b"key-10a"])


@pytest.mark.parametrize("step", [Listed, Accept, Inherit])
def test_an_interrupted_copy_resumes(monkeypatch: pytest.MonkeyPatch, step: type) -> None:
    monkeypatch.setattr(acceptor, "LISTED_BYTES", 1)
    group = filled(1)
    copies: Counter[bytes] = Counter()

    def loses(sender: int, to: int, message: Any) -> bool:
        if type(message) is step and len(copies) >= 10 and group.now < 10:
            return True
        if (sender, to, type(message)) == (1, 4, Accept) and message.key:
            copies[message.key] += 1
        return type(message) is Listed and to != 1  # no other member can take over

    group.loses = loses
    group.join(1)
    assert group.members[1].engine.configuration.joint
    group.pass_time(15)
    assert not group.members[1].engine.configuration.joint
    assert copies == Counter(KEYS)


def test_a_slow_copy_is_left_to_one_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acceptor, "LISTED_BYTES", 1)
    group = filled(1)
    copiers: set[int] = set()

    def loses(sender: int, to: int, message: Any) -> bool:
        if type(message) is not Accept or not message.key:
            return False
        copiers.add(sender)
        return group.now < KEYS.index(message.key) / 2

    group.loses = loses
    group.join(1)
    group.pass_time(11)
    assert not group.members[1].engine.configuration.joint
    assert copiers == {1}


def test_large_registers_take_turns_and_small_ones_pass_them() -> None:
    group = filled(MIB // 2)
    asked = recorded(group, Prepare, lost=True)
    assert group.do(1, *map(Delete, KEYS), Delete(b"small"), number=2) is None
    assert {each.key for each in asked} == {*KEYS[: 2 * window.WINDOW_BYTES // MIB], b"small"}
    group.loses = lambda *_: False
    group.pass_time(0.7)
    *done, _ = results(group.members[1].told[-1])
    assert [(type(each), each.deleted) for each in done] == [(DeleteDone, 1)] * len(KEYS)


def test_only_the_values_that_fit_into_an_answer_are_fetched() -> None:
    group = filled(1_000_000)
    group.members[1].open(group.now)  # it has to look up the sizes
    asked = recorded(group, Query)
    answer = group.ask(1, Read(1, 0, 0, encode([*map(Range, KEYS)])))
    assert len(msgspec.msgpack.decode(answer.body, type=Results)) == 9
    assert {each.key for each in asked} == {*KEYS[:9]}


def test_the_caches_are_bounded_in_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rounds, "CACHE_BYTES", 35 * KIB)
    monkeypatch.setattr(register_storage, "CACHE_BYTES", 35 * KIB)
    engine = filled(10 * KIB).members[1].engine
    assert [*engine.proposer._leads] == [*engine._storage._cached] == KEYS[-3:]
