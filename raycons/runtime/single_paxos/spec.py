"""The messages between the actors of a synod, and their constructor arguments."""

from collections.abc import Mapping
from typing import Any

import msgspec

from raycons.consensus.paxos.messages import Proposal
from raycons.consensus.quorum import AcceptorId
from raycons.runtime.single_paxos.arguments import SynodSettings


class SynodSpec(msgspec.Struct, frozen=True):
    """Identifies a synod, with its settings."""

    name: str
    uuid: str
    settings: SynodSettings

    def proposer_ids(self) -> range:
        """The ids of proposers; learners have later ones, because acceptors answer both."""
        return range(1, self.settings.proposers + 1)

    def learner_ids(self) -> range:
        """The ids of learners, after those of proposers."""
        first = self.settings.proposers + 1
        return range(first, first + self.settings.learners)

    def acceptor_ids(self) -> range:
        """The ids of acceptors, which are numbered separately."""
        return range(1, self.settings.acceptors + 1)

    def actor(self, name: str) -> str:
        """The Ray name of the actor that charts call `name`."""
        return f"{self.name}/{name}"

    def asker_name(self, id: int) -> str:
        """The name of a proposer or learner in charts: p1, p2, ..., l1, l2, ..."""
        first = self.settings.proposers
        return f"p{id}" if id <= first else f"l{id - first}"


def acceptor_name(id: AcceptorId) -> str:
    """The name of an acceptor in charts."""
    return f"a{id}"


Nonces = Mapping[AcceptorId, int]  # identify the stores; a new store has forgotten its promises


class Envelope(msgspec.Struct, frozen=True):
    """A message with its metadata."""

    id: str  # unique
    sender: int
    what: Any


class AcceptorStatus(msgspec.Struct, frozen=True):
    """The status of an acceptor."""

    id: AcceptorId
    state: str  # serving | vacant: it lost its store, and does not answer | unreachable
    reason: str  # why it does not serve
    pid: int  # of its current process; 0: unknown
    node: str  # the Ray id of its node
    promised: str  # the ballot, as round.proposer; "" if there is none
    accepted: Proposal | None
