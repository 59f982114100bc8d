"""Single-decree Paxos by hand: you decide when the messages between the shipped roles arrive.

synod = PaxosByHand(acceptors=3, proposers=2)
synod.propose("p1", b"blue")
synod.deliver("prepare", "promise", "accept", "accepted")
synod.chart()
"""

from collections.abc import Iterable
from random import Random
from typing import Any, NamedTuple

from raycons.arguments import check_choice
from raycons.charts import Chart, Event, Kind
from raycons.consensus.contract import Send
from raycons.consensus.paxos.messages import (
    Accept,
    Accepted,
    Prepare,
    Promise,
    Refusal,
    describe,
    shortened,
)
from raycons.consensus.paxos.synod import Acceptor, AcceptorState, Chosen, Effect, Proposer
from raycons.consensus.quorum import Majority

NOW = 0.0  # there is no clock: `try_again` ends a pause
KINDS = {kind.__name__.lower(): kind for kind in (Prepare, Promise, Accept, Accepted, Refusal)}


class _Envelope(NamedTuple):
    source: str
    target: str
    message: Any
    number: str


class PaxosByHand:
    """Proposers p1, p2, ... and acceptors a1, a2, ...; you can read their `state` at any time.

    Args:
        acceptors: the number of acceptors. A majority is a quorum.
        proposers: the number of proposers.
    """

    def __init__(self, acceptors: int = 3, proposers: int = 2) -> None:
        quorums = Majority(range(1, acceptors + 1))
        self.acceptors = {f"a{id}": Acceptor((), AcceptorState()) for id in quorums.acceptors}
        self.proposers = {
            f"p{id}": Proposer(id, 1, quorums, Random(id)) for id in range(1, proposers + 1)
        }
        self._under_way: list[_Envelope] = []
        self._events: list[Event] = []
        self._sent = 0

    def propose(self, proposer: str, value: bytes) -> None:
        """Have a proposer start a ballot for `value`."""
        self._execute(proposer, self._proposer(proposer).propose(value, NOW))

    def try_again(self, proposer: str) -> None:
        """Have a proposer stop backing off or waiting for replies, and start a new ballot."""
        role = self._proposer(proposer)
        self._execute(proposer, role.tick(role.next_deadline()))

    def deliver(self, *kinds: str, of: str = "") -> list[str]:
        """Deliver all messages of these kinds, one kind at a time, and return them as text.

        Args:
            kinds: "prepare", "promise", "accept", "accepted", "refusal".
            of: only messages from or to this actor, or "" for all.
        """
        arrived = []
        for kind in kinds:
            for letter in self._take_messages(kind, of):
                arrived.append(f"{letter.source} to {letter.target}: {describe(letter.message)}")
                self._receive(letter)
        return arrived

    def lose(self, *kinds: str, of: str = "") -> None:
        """Drop the messages that `deliver` would deliver."""
        for kind in kinds:
            self._take_messages(kind, of)

    def chart(self, title: str = "") -> Chart:
        """Return a chart of the run so far. Messages still in flight are drawn as lost."""
        return Chart(self._events, [*self.proposers, *self.acceptors], title)

    def _proposer(self, name: str) -> Proposer:
        check_choice("proposer", name, self.proposers)
        return self.proposers[name]

    def _take_messages(self, kind: str, of: str) -> list[_Envelope]:
        """Remove the matching messages from those in flight."""
        check_choice("kind", kind, KINDS)
        if of:
            check_choice("of", of, [*self.proposers, *self.acceptors])
        taken = [
            letter
            for letter in self._under_way
            if isinstance(letter.message, KINDS[kind]) and of in ("", letter.source, letter.target)
        ]
        self._under_way = [letter for letter in self._under_way if letter not in taken]
        return taken

    def _receive(self, letter: _Envelope) -> None:
        source, target, message, number = letter
        self._record_event(target, Kind.RECEIVED, describe(message), number, source)
        sender = int(source[1:])
        if target in self.acceptors:
            self._execute(target, self.acceptors[target].receive(sender, message))
        else:
            self._execute(target, self.proposers[target].receive(sender, message, NOW))

    def _execute(self, actor: str, effects: Iterable[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Send):
                self._sent += 1
                target = f"{'p' if actor in self.acceptors else 'a'}{effect.to}"
                self._under_way.append(_Envelope(actor, target, effect.message, str(self._sent)))
                self._record_event(
                    actor, Kind.SENT, describe(effect.message), str(self._sent), target
                )
            elif isinstance(effect, Chosen):
                self._record_event(actor, Kind.CHOSEN, f"{shortened(effect.value)} is chosen")

    def _record_event(
        self, actor: str, kind: Kind, text: str, message: str = "", peer: str = ""
    ) -> None:
        self._events.append(Event(NOW, actor, kind, text, message, peer))
