"""A proxy leader sends at once to the members that a client waits for, and later to the others."""

from collections import Counter

import msgspec
import pytest

from raycons.consensus.contract import NEVER, Entry, EntryKind
from raycons.consensus.paxos.multipaxos.messages import Accept, Chosen, Relay
from raycons.consensus.paxos.multipaxos.proxy import ProxyLeader

from .test_apart import ACCEPTORS, PROXIES, REPLICAS, Apart, commands, founders, listen

DEFER_S = 0.01


@pytest.fixture
def group() -> Apart:
    """Replica 8 has a client, whose first command has just reached all members."""
    group = Apart(founders())
    group.elect(1)
    group[1].settings = msgspec.structs.replace(group[1].settings, thrift_s=DEFER_S)
    group[1].routing.note_serving(8, group.now + 1.0)
    write(group, b"first")
    return group


def write(group: Apart, data: bytes) -> None:
    group.propose(1, data)
    group.run()


def wait_for_the_batch(group: Apart) -> None:
    deadline = min(group[id].next_deadline() for id in PROXIES)
    assert deadline <= group.now + DEFER_S
    group.now = deadline
    group.run()


def test_a_lone_command_reaches_all_members_at_once(group: Apart) -> None:
    assert [commands(group, id) for id in REPLICAS] == [[b"first"]] * 3
    assert [len(group.nodes[id].slots) for id in ACCEPTORS] == [1, 1, 1]
    assert [group[id].next_deadline() for id in PROXIES] == [NEVER, NEVER]


def test_members_that_nobody_waits_for_get_five_commands_in_one_message(group: Apart) -> None:
    heard = listen(group)
    for number in range(5):
        write(group, b"%d" % number)
        assert commands(group, 8)[-1] == b"%d" % number
    wait_for_the_batch(group)
    received = Counter(to for _, to, kind in heard if kind in (Accept, Chosen))
    assert received == {5: 5, 6: 5, 8: 5, 7: 1, 9: 1, 10: 1, 2: 1}
    assert commands(group, 9) == commands(group, 10) == commands(group, 8)
    assert group.nodes[7].slots == group.nodes[5].slots


def test_the_loss_of_a_fast_acceptor_delays_one_commit_by_one_interval(group: Apart) -> None:
    group.cut_off(5)
    write(group, b"a")
    wait_for_the_batch(group)
    write(group, b"b")
    assert commands(group, 8) == [b"first", b"a", b"b"]


def test_a_replica_that_serves_reads_is_not_deferred(group: Apart) -> None:
    group[9].read(1, group.now)
    group.run()
    write(group, b"a")
    assert (commands(group, 9), commands(group, 10)) == ([b"first", b"a"], [b"first"])


def test_a_proposal_is_never_sent_in_a_later_ballot() -> None:
    proxy, encoded = ProxyLeader(founders(), 1), msgspec.msgpack.encode(founders())
    for ballot in (1, 2):
        entry = Entry(1, ballot, EntryKind.COMMAND, 0, 1, 0, b"")
        proxy.receive(1, Relay(ballot, (entry,), 0, 0, encoded, DEFER_S), 0.0)
    assert [send.message for send in proxy.drain(0.0)] == [Accept(2, (entry,), 0)] * 3
