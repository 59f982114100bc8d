"""A single replica, for tests that write its peers' messages themselves."""

from __future__ import annotations

from random import Random
from typing import Any

from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import EntryId, HardState, Proposal, Send
from raycons.consensus.paxos.multipaxos.core import Start
from raycons.consensus.paxos.multipaxos.messages import Promise
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.paxos.multipaxos.slots import Slots

from .group import SETTINGS, voters
from .test_replica import NOW

THREE, FIVE = voters(1, 2, 3), voters(1, 2, 3, 4, 5)


def started(
    configuration: Configuration = THREE,
    *,
    successor: Configuration | None = None,
    decided: int = 0,
    duty: Duty = Duty.ALL,
) -> MultiPaxosReplica:
    """Replica 1. The `successor` was chosen in slot 1, so its era begins with slot 9."""
    chosen = [(0, configuration)] if successor is None else [(0, configuration), (1, successor)]
    no_reader: Any = None
    start = Start(HardState(), Slots(no_reader, EntryId(decided, 0)), chosen, 0, duty)
    return MultiPaxosReplica(1, start, SETTINGS, Random(1), NOW)


def sends(one: MultiPaxosReplica, kind: type) -> list[Send]:
    """Drain the replica; return its messages of this kind."""
    return [it for it in one.drain(NOW) if isinstance(it, Send) and isinstance(it.message, kind)]


def sync(one: MultiPaxosReplica) -> None:
    one.drain(NOW)
    one.durable(one.write_number, NOW)


def campaign(one: MultiPaxosReplica) -> MultiPaxosReplica:
    """Begin phase 1, with the replica's own promise on disk."""
    one.campaign(NOW, release=False)
    sync(one)
    return one


def promise(
    one: MultiPaxosReplica, sender: int, *accepted: Proposal, next: int = 0, base: int = 0
) -> None:
    """Deliver the piece of a promise that the replica has asked `sender` for."""
    one.receive(sender, Promise(one.term, one.asked_from[sender], accepted, next, base, base), NOW)


def elect(one: MultiPaxosReplica, *acceptors: int) -> MultiPaxosReplica:
    campaign(one)
    for acceptor in acceptors:
        promise(one, acceptor)
    assert one.role == "leader"
    return one


def propose(one: MultiPaxosReplica, *commands: bytes) -> None:
    """Propose the commands, and complete the leader's own write."""
    for command in commands:
        assert isinstance(one.propose(command, 0, 1, NOW), EntryId)
    sync(one)
