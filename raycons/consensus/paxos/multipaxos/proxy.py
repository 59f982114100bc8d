"""A proxy leader: it gets the leader's proposals accepted, and reports the result.

    leader --Relay--> proxy --Accept--> acceptors --Accepted--> proxy --Chosen--> replicas
                                                                      --Settled-> leader

It decides nothing: ballot, slot and value come from the leader, and an acceptor that has promised a
higher ballot informs the leader directly. A proxy leader therefore needs no disk, and whatever it
loses, the leader sends to another one ("Scaling Replicated State Machines with
Compartmentalization", VLDB 2021, section 3.1).

A client waits only for a quorum of the acceptors and for its own replica. The other members get
their entries in batches, at most one per interval, like the deferred followers of a leader
(`consensus.deferral`). If an acceptor of the last quorum fails, commits wait for the next batch.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Any, NamedTuple

from raycons.config import MIB
from raycons.consensus.configuration import Configuration, Duty, decode_configuration
from raycons.consensus.contract import ENTRY_OVERHEAD_BYTES, NEVER, Entry, Send
from raycons.consensus.paxos.multipaxos.ballots import Ballot, owner_of
from raycons.consensus.paxos.multipaxos.eras import Era, era_of
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    Chosen,
    Heartbeat,
    HeartbeatReply,
    Relay,
    Settled,
)
from raycons.consensus.quorum import Index, ReplicaId

MAX_CHOSEN_BYTES = 1 * MIB  # the limit for entries in one message; it has at least one entry


class Proposed(NamedTuple):
    """A proposed slot that is not chosen yet."""

    entry: Entry
    era: Era
    accepted: set[ReplicaId]


class Backlog:
    """The entries that some members have not been sent yet."""

    def __init__(self) -> None:
        self._entries: dict[ReplicaId, list[Entry]] = {}
        self._next_to_all = -NEVER

    @property
    def deadline(self) -> float:
        """When the entries must be sent."""
        return self._next_to_all if self._entries else NEVER

    def add(self, members: Iterable[ReplicaId], entries: Collection[Entry]) -> None:
        for member in members:
            self._entries.setdefault(member, []).extend(entries)

    def take(
        self, urgent: Collection[ReplicaId], interval_s: float, now: float
    ) -> Iterator[tuple[ReplicaId, tuple[Entry, ...]]]:
        """The runs of entries to send now: for `urgent` members, and once per interval for all."""
        members = [member for member in self._entries if member in urgent]
        if now >= self.deadline:
            self._next_to_all = now + interval_s
            members += [member for member in self._entries if member not in urgent]
        for member in members:
            for run in _runs(self._entries.pop(member)):
                yield member, tuple(run)


class ProxyLeader:
    """Messages in, messages out. It repeats nothing, because the leader handles lost messages."""

    def __init__(self, configuration: Configuration, version: int) -> None:
        """`version` is the newest format that this release handles."""
        self.ballot: Ballot = 0  # the highest ballot of any Relay
        self.era = era_of(0, configuration)  # the newest era of any Relay
        self.proposed: dict[Index, Proposed] = {}
        self._version = version
        self._encoded = b""  # the configuration of `era`, encoded
        self._newest = Relay(0, (), 0, 0, b"")  # the last one of `ballot`
        self._relayed = False  # whether it arrived after the last drain
        self._quorum: Collection[ReplicaId] = ()  # the acceptors that chose the last slot
        self._for_acceptors = Backlog()  # proposals of `ballot`
        self._for_learners = Backlog()  # chosen values
        self._settled: list[Entry] = []
        self._sends: list[Send] = []

    @property
    def pending(self) -> bool:
        """Whether there is something to send."""
        return bool(self._sends or self._settled or self._relayed)

    def next_deadline(self) -> float:
        """When to call `drain` at the latest."""
        return min(self._for_acceptors.deadline, self._for_learners.deadline)

    def receive(self, sender: ReplicaId, message: Any, now: float) -> None:
        """Handle a message from a leader or an acceptor; ignore all others."""
        match message:
            case Relay():
                self._relay(message)
            case Accepted():
                self._count(sender, message)
            case Heartbeat():
                # A proxy leader needs no chosen values. It reports that it has them all, so that no
                # other member keeps a log for it.
                reply = HeartbeatReply(
                    message.ballot, message.round, 0.0, message.decided, 0, self._version
                )
                self._sends.append(Send(sender, reply))

    def _relay(self, message: Relay) -> None:
        """Phase 2a, to the acceptors of these slots."""
        if message.ballot < self.ballot:
            return  # another replica leads, and this leader will learn of it
        if message.ballot > self.ballot:
            self.ballot = message.ballot
            self.proposed.clear()
            self._for_acceptors = Backlog()  # the new leader may propose other values
        for slot in [slot for slot in self.proposed if slot <= message.decided]:
            del self.proposed[slot]
        if message.configuration != self._encoded:
            self._encoded = message.configuration
            self.era = era_of(message.era, decode_configuration(message.configuration))
        for entry in message.entries:
            self.proposed[entry.index] = Proposed(entry, self.era, set())
        self._newest, self._relayed = message, True
        # This includes an acceptor that is still catching up.
        acceptors = [peer.id for peer in self.era.configuration.peers if peer.duty == Duty.ACCEPTOR]
        self._for_acceptors.add(acceptors, message.entries)

    def _count(self, acceptor: ReplicaId, message: Accepted) -> None:
        """Phase 2b."""
        if message.ballot != self.ballot:
            return
        for first, last in message.slots:
            for slot in range(first, last + 1):
                proposed = self.proposed.get(slot)
                if proposed is not None:
                    proposed.accepted.add(acceptor)
                    if proposed.era.chooses(proposed.accepted):
                        self._settled.append(proposed.entry)
                        self._quorum = proposed.accepted
                        del self.proposed[slot]

    def drain(self, now: float) -> list[Send]:
        """The messages to send now; replicas come before the leader, since they answer clients."""
        sends, self._sends = self._sends, []
        settled, self._settled, self._relayed = self._settled, [], False
        relay, leader = self._newest, owner_of(self.ballot)
        quorum = self._quorum if self.era.chooses(self._quorum) else self.era.configuration.voters
        for acceptor, entries in self._for_acceptors.take(quorum, relay.defer_s, now):
            sends.append(Send(acceptor, Accept(self.ballot, entries, relay.decided)))
        if settled:
            settled.sort(key=lambda entry: entry.index)
            self._for_learners.add(self._learners(leader), settled)
        for learner, entries in self._for_learners.take(relay.serving, relay.defer_s, now):
            sends.append(Send(learner, Chosen(entries, 0)))
        if settled:
            slots = tuple((run[0].index, run[-1].index) for run in _runs(settled))
            sends.append(Send(leader, Settled(self.ballot, slots)))
        return sends

    def _learners(self, leader: ReplicaId) -> list[ReplicaId]:
        """The members that receive chosen values: replicas, and possible next leaders."""
        peers = self.era.configuration.peers
        replicas = [peer.id for peer in peers if peer.duty == Duty.REPLICA]
        return replicas + [
            peer.id for peer in peers if peer.duty == Duty.PROPOSER and peer.id != leader
        ]


def _runs(entries: Iterable[Entry]) -> list[list[Entry]]:
    """Split the entries into runs of consecutive slots that fit into one message."""
    runs: list[list[Entry]] = []
    size = 0
    for entry in entries:
        grows = len(entry.data) + ENTRY_OVERHEAD_BYTES
        size += grows
        if runs and runs[-1][-1].index + 1 == entry.index and size <= MAX_CHOSEN_BYTES:
            runs[-1].append(entry)
        else:
            runs.append([entry])
            size = grows
    return runs
