"""A node's effects, its journal, and the errors for its author's mistakes."""

import copy
import heapq
import linecache
import sys
from collections import deque
from dataclasses import dataclass
from enum import Enum, Flag
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.errors import BadArgument
from raycons.lab import Node, NodeError, Request, persistent
from raycons.lab.nodes.codec import ValueCodec, intact_size
from raycons.lab.nodes.host import Host, check_class
from raycons.lab.nodes.values import copy_value
from tests.work import counted_calls

codec = ValueCodec()
Vote = Enum("Vote", "YES NO")
Access = Flag("Access", "READ WRITE")


class Ballot(NamedTuple):
    round: object


@dataclass(frozen=True, slots=True)
class Entry:
    items: object


@dataclass
class Unfrozen:
    items: object


class Scripted(Node):
    term = persistent(0)
    log = persistent([3, 1, 2])
    table = persistent({"a": 1})
    seen = persistent({"a", "b"})
    nested = persistent([{"a": [1]}, {"b": []}])
    volatile = deque()  # noqa: RUF012

    def on_request(self, request):
        linecache.cache["mine.py"] = (0, None, [request.value], "mine.py")
        names = {"self": self, "request": request, "copy": copy, "heapq": heapq, **globals()}
        exec(compile(request.value, "mine.py", "exec"), names)

    def on_vote(self, sender, term):
        self.received = sender, term

    def on_tick(self):
        self.term += 1

    def on_retry(self, slot, peers):
        self.volatile.append((slot, peers))


def started(disk=b"", protocol=Scripted):
    host = Host(protocol, "m1", ["m1", "m2", "m3"], Random(0), codec.decode_journal(disk))
    host.start(0.0)
    return host


def run(host, code):
    return host.request(0.0, Request(1, "get", "x", code))


def record(host, code):
    return codec.encode_record(run(host, code).changes)


def state(host):
    return host.node.term, host.node.log, host.node.table, host.node.seen, host.node.nested


KEYS = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 9) | st.just("é") | st.binary(max_size=2),
    lambda inner: st.tuples(inner, inner) | st.frozensets(inner) | st.just(Request(1, "get", "x")),
    max_leaves=4,
)


@pytest.mark.slow
@given(
    st.lists(KEYS | st.sets(KEYS, max_size=2) | st.dictionaries(KEYS, KEYS, max_size=2), max_size=3)
)
def test_the_codec_keeps_values_and_their_types(values):
    copied = codec.decode(codec.encode(values))
    assert copied == values
    assert list(map(type, copied)) == list(map(type, values))


@pytest.mark.parametrize(
    "code",
    [
        "self.term += 1",
        "self.log.append((1, request)); self.log.insert(0, 7); self.log[1] = 9",
        "self.log += iter([4]); self.log.extend(n for n in [5]); self.log.extend(self.log)",
        "del self.log[2:]; self.log[:1] = iter([8, 9]); del self.log[0]",
        "self.log[::2] = [8, 9]; del self.log[::3]",
        "self.log.sort(key=lambda n: -n); self.log.pop(); self.log.remove(3); self.log *= 2",
        "old = self.log; self.log = old[:1]; old.append(5); self.log.append(6)",
        "self.term = self.log; self.term.append(4); copy.deepcopy(self.log).clear()",
        "self.table.update([(1, 2)], method=3); self.table |= {4: 5}; self.table.popitem()",
        "self.table.setdefault((1, 2), 3); self.table.pop('a'); self.table.pop('z', [])",
        "self.seen.pop(); self.seen.update([1], [2]); self.seen -= {1}; self.seen.add(3)",
        "self.table.setdefault(1, []).append(2); self.table.setdefault(1, []).append({3})",
        "kept = self.nested[1]; self.nested.insert(0, {}); del self.nested[1]; kept['b'] += [2]",
        "kept = self.nested[1]; self.nested = self.nested[::-1]; kept['b'].append(2)",
        "self.table[1] = self.table[2] = []; self.table[1].append(3)",
        "moved = self.nested.pop(); moved['b'].append(1); self.log += [moved]; moved['c'] = 2",
        "self.term = Entry([]); self.term.items.append(Ballot({})); self.term.items[0][0][1] = 2",
        "self.nested.reverse(); self.nested[1]['a'].clear(); self.nested.remove({'b': []})",
        "self.table.update(a=[1]); self.log[::2] = [[], self.table['a']]; self.log[2].pop()",
    ],
)
def test_every_change_is_recovered(code):
    host = started()
    assert state(started(record(host, code))) == state(host) != state(started())


def test_a_record_has_only_the_change():
    host = started()
    run(host, "self.log = list(range(10_000))")
    assert len(record(host, "del self.log[-2:]; self.log += [1]; self.log.append(2)")) < 100
    assert not run(host, "self.term = 0; self.other = 1").changes


def test_a_change_inside_a_field_costs_only_its_size():
    host = started()
    run(host, "self.table[1] = [{'n': n} for n in range(1000)]")
    with counted_calls() as calls:
        size = len(record(host, "self.table[1] += [{'n': 0}]; self.table[1][500]['n'] += 1"))
    assert size < 150 and calls.count < 500


EDITS = [
    "self.nested.insert(0, {'a': []})",
    "self.nested.append(self.nested[0])",
    "self.nested = self.nested[1:] + [{}]",
    "self.nested.reverse()",
    "self.nested[0].setdefault('a', []).append(len(self.nested))",
    "self.table['a'] = self.nested[-1]['a'] = [0]",
    "self.nested[0]['b'] = Entry(self.nested[-1].pop('a', []))",
]


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(EDITS), st.booleans()), max_size=10))
def test_nested_fields_behave_like_plain_ones_across_crashes(edits):
    host, disk = started(), b""
    plain = SimpleNamespace(nested=[{"a": [1]}, {"b": []}], table={"a": 1})
    for code, crashes in edits:
        exec(code, {"self": plain, "Entry": Entry})
        disk += record(host, code)
        host = started(disk) if crashes else host
        assert (host.node.nested, host.node.table) == (plain.nested, plain.table)


def test_a_change_to_the_original_of_a_stored_copy_is_an_error():
    with pytest.raises(NodeError, match=r"\[2\] changed after.*would not be saved"):
        run(started(), "votes = self.table[1] = []; votes.append(2)")


def test_each_delivery_has_its_own_mutable_values():
    code = "a = [1]; self.send('m2', 'vote', term=Entry(Ballot(a))); a.clear()"
    [send], receiver = run(started(), code).sends, started()
    for _ in range(2):
        receiver.deliver(0.0, "m1", send.kind, send.fields)
        assert receiver.node.received[1].items.round.pop() == 1


@pytest.mark.slow
def test_records_keep_their_classes():
    value = {Ballot(Vote.NO): Entry([Access.READ | Access.WRITE, Ballot(1)])}
    assert repr(ValueCodec().decode(codec.encode(copy_value(value)))) == repr(value)


def test_decoding_neither_imports_nor_guesses():
    for name in "this.Entry", f"{__name__}.Unfrozen":
        with pytest.raises(NodeError, match="unknown"):
            codec.decode(msgspec.msgpack.encode([name, 1]))
    assert "this" not in sys.modules
    twins = [Enum("Twin", "A") for _ in range(2)]
    with pytest.raises(NodeError, match="two classes"):
        codec.encode([twin.A for twin in twins])


def test_timers_with_different_fields_are_separate():
    host = started()
    run(host, "for n in 1, 2, 3, 3: self.set_timer('retry', n, slot=n, peers=self.peers)")
    run(host, "self.peers.clear(); self.cancel_timer('retry', slot=2)")
    first, _ = host.timers
    host.fire(9, first)
    assert list(host.node.volatile) == [(1, ["m2", "m3"])]
    run(host, "self.cancel_timer('retry')")
    assert not host.timers


def test_a_torn_record_is_dropped_whole():
    host = started()
    first, second = (record(host, "self.term += 1; self.log.pop()") for _ in range(2))
    for tail in [bytes(64), *(second[:size] for size in range(len(second)))]:
        assert intact_size(first + tail) == len(first)
        assert state(started(first + tail))[:2] == (1, [3, 1])


def test_other_fields_are_neither_shared_nor_recovered():
    class Forgetful(Scripted):
        term = 0

    disk = record(started(protocol=Forgetful), "self.term = 5; self.volatile.append(1)")
    node = started(disk, Forgetful).node
    assert (node.term, node.volatile) == (0, deque())


def test_a_message_is_copied_when_it_is_sent():
    sends = run(started(), "self.send(['m3', 'm2'], 'vote', term=self.log); self.log.clear()").sends
    assert [send.to for send in sends] == ["m2", "m3"]
    receiver = started()
    receiver.deliver(0.0, "m1", sends[0].kind, sends[0].fields)
    assert receiver.node.received == ("m1", [3, 1, 2])


def test_a_timer_fires_once_and_never_early():
    host = started()
    assert run(host, "self.set_timer('tick', 1); self.set_timer('tick', 2)").timers == {"tick": 2}
    assert [bool(host.fire(now, "tick").changes) for now in (1, 2, 3)] == [False, True, False]


def test_the_constructor_can_use_the_node():
    class Early(Node):
        def __init__(self):
            super().__init__()
            self.drawn = self.name, self.random.random()

    assert started(protocol=Early).node.drawn == ("m1", Random(0).random())


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("self.send('m2', 'voet', term=1)", r'Define on_voet\(self, sender, term\).*mean "vote"'),
        ("self.send('m2', 'vote', trem=1)", r"trem\), but the handler is on_vote\(self, sender, t"),
        ("self.send(None, 'vote', term=1)", "cannot send to None: the members are m1, m2, m3"),
        ("self.send('m2', 'request', request=request)", "another name"),
        ("self.send('m2', 'vote', term=[self])", "cannot send or store a value of type Scripted"),
        ("a = []; a.append(a); self.send('m2', 'vote', term=a)", "contains itself"),
        ("while True: self.send('m2', 'vote', term=1)", "a storm of messages"),
        ("self.term = 2**70", "64 bits"),
        ("self.log.append(object())", "type object"),
        ("self.log.append(Unfrozen(1))", "frozen=True"),
        ("self.nested[0]['a'].append([2**70])", "64 bits"),
        ("a = []; a.append(a); self.log.append(a)", "contains itself"),
        ("heapq.heappush(a := self.nested[0]['a'], 0); a.pop()", "cannot be saved"),
        ("self.set_timer('tick', 1, slot=2)", r"needs on_tick\(self, slot\)"),
        ("self.cancel_timer('retry', slto=2)", "slto"),
        ("self.set_timer('tock', 1)", r"Define on_tock\(self\)"),
        ("self.set_timer('tick', -1)", "number of seconds"),
        ("self.reply('m2', 1)", "expected the Request"),
        ("self.reply(request, (1, 'a'))", "result of a get"),
        ("self.decide([], 1)", "a slot must be"),
        ("self.random.choice([])", "IndexError"),
    ],
)
def test_a_mistake_is_explained_with_its_line(code, message):
    with pytest.raises(NodeError, match=message) as caught:
        run(started(), code)
    assert str(caught.value).endswith(f'File "mine.py", line 1, in <module>\n    {code}')


def test_a_change_that_bypasses_the_journal_is_an_error():
    with pytest.raises(NodeError, match=r"self\.log cannot be saved"):
        run(started(), "heapq.heappush(self.log, 0)")


def test_a_persistent_field_belongs_in_the_class_body():
    class Late(Node):
        def on_start(self):
            self.term = persistent(0)

    with pytest.raises(NodeError, match="class body"):
        started(protocol=Late)


async def waits(self): ...


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({"on_tick": waits}, r"(?s)cannot be async.*async def waits"),
        ({"on_request": lambda self, sender, request: 0}, r"expected on_request\(self, request\)"),
        ({"operations": ("get", "cas")}, "expected some of"),
        (dict.fromkeys("ab", persistent(0)), "their own"),
        ({"term": (persistent(0),)}, "comma"),
        ({"members": persistent([])}, "use another name"),
    ],
)
def test_a_malformed_class_is_rejected(body, message):
    with pytest.raises(BadArgument, match=message):
        check_class(type("Mine", (Node,), body))
