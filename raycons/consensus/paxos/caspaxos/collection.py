"""Frees the space of deleted registers (section 3.1 of the paper).

A tombstone cannot simply be removed. Messages from before the deletion may still be in flight. An
acceptor without the tombstone would accept them, and the deleted value would return. So the
collector takes these steps:

    settle     a change without effect puts the tombstone, under one ballot, on all acceptors
    outgrow    every proposer drops its state for the key, raises its age, and from now on uses
               only ballots above the tombstone's
    forbid     every acceptor rejects messages that a proposer sent at its earlier age
    erase      every acceptor erases the register, if it has neither accepted nor promised anything
               since

After `forbid` an acceptor acts only on ballots above the tombstone's. It then does no harm if only
some acceptors have erased the tombstone: a remaining one loses against any later change, and a
missing register means the same as a tombstone. All acceptors and proposers take part. While one is
down, or the configuration changes, the tombstones stay.

What the register remembers about its clients is erased with it. Its stamp remains, as the minimum
that each acceptor reports for registers that it does not have: see
`raycons.runtime.state_machines.register`.

A collection can be abandoned at any step. `collection_pacing` decides when.
"""

from collections.abc import Iterable
from typing import Any, NamedTuple, Protocol

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER, Send
from raycons.consensus.paxos.caspaxos.collection_pacing import StepTimer
from raycons.consensus.paxos.caspaxos.messages import (
    Age,
    CarryOn,
    Epoch,
    Forbid,
    Forbidden,
    Key,
    Outgrow,
    Outgrown,
    Stamp,
)
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.paxos.messages import Ballot
from raycons.consensus.quorum import ReplicaId


class Settlement(Protocol):
    """What a transition returns for the request that settles a tombstone."""

    deleted: bool  # the register is still a tombstone
    stamp: Stamp  # unknown registers start above this stamp
    round: int  # all ballots must be above this round from now on


class _Tombstone(NamedTuple):
    ballot: Ballot
    settlement: Settlement


class Participants(NamedTuple):
    """The members that must all take part in a collection."""

    proposers: frozenset[ReplicaId]
    acceptors: frozenset[ReplicaId]


def participants(configuration: Configuration, collector: ReplicaId) -> Participants | None:
    """Those of a collection by this member; None while voters change, or after its removal."""
    may_collect = not configuration.joint and collector in configuration.ids
    return Participants(configuration.ids, configuration.electors) if may_collect else None


class Collector:
    """Collects the tombstones of one proposer, some at a time."""

    def __init__(self, proposer: Proposer, settle: Any, first_number: int) -> None:
        """`settle` is the request that settles a tombstone; no other process uses
        `first_number`.
        """
        self._proposer = proposer
        self._settle_request = settle
        self._number = first_number
        self._proposers: frozenset[ReplicaId] = frozenset()
        self._acceptors: frozenset[ReplicaId] = frozenset()
        self._epoch: Epoch = 0
        self._timer = StepTimer(proposer)
        self._settling: set[Key] = set()
        self._tombstones: dict[Key, _Tombstone] = {}
        self._outgrown: dict[ReplicaId, Age] = {}
        self._forbidden: set[ReplicaId] = set()
        self._step = "idle"  # settle | outgrow | forbid
        self._effects: list[Send] = []
        self.collected = 0  # registers, since the process started
        self.given_up = 0  # collections that were abandoned

    @property
    def busy(self) -> bool:
        """Whether a collection is in progress."""
        return self._step != "idle"

    @property
    def duration_s(self) -> float:
        """How long a collection is expected to take."""
        return self._timer.collection_s

    def begin(
        self,
        keys: Iterable[Key],
        proposers: frozenset[ReplicaId],
        acceptors: frozenset[ReplicaId],
        now: float,
    ) -> None:
        """Collect the deleted registers among `keys`.

        `proposers` and `acceptors` are all those of the configuration.
        """
        assert not self.busy
        self._number += 1
        self._proposers, self._acceptors = proposers, acceptors
        self._epoch = self._proposer.epoch
        self._tombstones, self._outgrown, self._forbidden = {}, {}, set()
        self._settling = set(keys)
        self._become("settle", now)
        for key in sorted(self._settling):
            self._proposer.submit(
                key, self._settle_request, now, everywhere=True, deadline=self._timer.deadline
            )

    def settled(self, key: Key, ballot: Ballot, settlement: Settlement, now: float) -> None:
        """All acceptors have accepted the content of `key` under `ballot`."""
        if self._step == "settle" and key in self._settling:
            self._settling.discard(key)
            if settlement.deleted:
                self._tombstones[key] = _Tombstone(ballot, settlement)
            self._go_on(now)

    def unsettled(self, key: Key, now: float) -> None:
        """Some acceptor did not answer, or there is another request for `key`."""
        if self._step == "settle":
            self._settling.discard(key)
            self._go_on(now)

    def _go_on(self, now: float) -> None:
        if self._settling:
            return
        if not self._tombstones:
            self._give_up()
            return
        self._become("outgrow", now)
        above = max(
            max(tombstone.ballot.round, tombstone.settlement.round)
            for tombstone in self._tombstones.values()
        )
        outgrow = Outgrow(self._number, tuple(self._tombstones), above, self._epoch)
        self._send(self._proposers, outgrow)

    def outgrown(self, sender: ReplicaId, message: Outgrown, now: float) -> None:
        """A proposer has raised its age."""
        if self._step != "outgrow" or message.number != self._number:
            return
        self._outgrown[sender] = message.age
        if self._outgrown.keys() >= self._proposers:
            self._timer.note_round_trip(now)
            self._become("forbid", now)
            ages = tuple(sorted(self._outgrown.items()))
            self._send(self._acceptors, Forbid(self._number, ages, self._epoch))

    def forbidden(self, sender: ReplicaId, message: Forbidden) -> None:
        """An acceptor rejects the earlier ages now."""
        if self._step != "forbid" or message.number != self._number:
            return
        self._forbidden.add(sender)
        if self._forbidden >= self._acceptors:
            found = self._tombstones
            stamp = max(tombstone.settlement.stamp for tombstone in found.values())
            registers = tuple((key, tombstone.ballot) for key, tombstone in found.items())
            self._send(self._acceptors, CarryOn(registers, stamp, self._epoch))
            self.collected += len(registers)
            self._timer.note_success()
            self._become("idle", NEVER)

    def tick(self, now: float) -> None:
        """Abandon the collection if a step takes too long, or the configuration changed."""
        if now >= self._timer.deadline:
            self._timer.note_timeout()
        if self.busy and (now >= self._timer.deadline or self._proposer.epoch != self._epoch):
            self._give_up()

    def next_deadline(self) -> float:
        """When to call `tick` next."""
        return self._timer.deadline

    def drain(self) -> list[Send]:
        """The messages to send since the last call."""
        effects, self._effects = self._effects, []
        return effects

    def _give_up(self) -> None:
        self.given_up += 1
        self._become("idle", NEVER)

    def _become(self, step: str, now: float) -> None:
        self._step = step
        self._timer.start(now)

    def _send(self, to: frozenset[ReplicaId], message: Outgrow | Forbid | CarryOn) -> None:
        self._effects += [Send(member, message) for member in sorted(to)]
