"""A single replica, for tests that write its peers' messages themselves."""

from random import Random
from typing import Any

from raycons.config import RaftSettings
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.contract import EntryId, HardState, Proposal, Send
from raycons.consensus.paxos.multipaxos.messages import Promise
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.paxos.multipaxos.slots import Slots
from raycons.consensus.paxos.multipaxos.state import Start

from .group import SETTINGS, voters
from .test_replica import NOW

THREE, FIVE = voters(1, 2, 3), voters(1, 2, 3, 4, 5)


def started(
    configuration: Configuration = THREE,
    *,
    successor: Configuration | None = None,
    decided: int = 0,
    duty: Duty = Duty.ALL,
    settings: RaftSettings = SETTINGS,
    id: int = 1,
) -> MultiPaxosReplica:
    """A replica. The `successor` was chosen in slot 1, so its era begins with slot 9."""
    chosen = [(0, configuration)] if successor is None else [(0, configuration), (1, successor)]
    no_reader: Any = None
    start = Start(HardState(), Slots(no_reader, EntryId(decided, 0)), chosen, 0, duty)
    return MultiPaxosReplica(id, start, settings, Random(1), NOW)


def effects(one: MultiPaxosReplica, kind: type, now: float = NOW) -> list[Any]:
    """Drain the replica; return its effects of this kind."""
    return [it for it in one.drain(now) if isinstance(it, kind)]


def sends(one: MultiPaxosReplica, kind: type, now: float = NOW) -> list[Send]:
    """Drain the replica; return its messages of this kind."""
    return [it for it in effects(one, Send, now) if isinstance(it.message, kind)]


def recipients(one: MultiPaxosReplica, kind: type, now: float = NOW) -> list[int]:
    """Drain the replica; return the recipient of each message of this kind."""
    return [it.to for it in sends(one, kind, now)]


def sync(one: MultiPaxosReplica) -> None:
    one.drain(NOW)
    one.durable(one.outbox.write_number, NOW)


def campaign(one: MultiPaxosReplica) -> MultiPaxosReplica:
    """Begin phase 1, with the replica's own promise on disk."""
    one.become_candidate(NOW, release=False)
    sync(one)
    return one


def promise(
    one: MultiPaxosReplica, sender: int, *accepted: Proposal, next: int = 0, base: int = 0
) -> None:
    """Deliver the piece of a promise that the replica has asked `sender` for."""
    one.receive(
        sender,
        Promise(one.term, one.election.campaign.asked_from[sender], accepted, next, base, base),
        NOW,
    )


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
