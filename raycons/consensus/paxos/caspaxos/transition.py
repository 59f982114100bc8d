"""The interface of the function that changes a register, and the effects of a proposer."""

from collections.abc import Sequence
from typing import Any, NamedTuple, Protocol

import msgspec

from raycons.consensus.contract import Send
from raycons.consensus.paxos.caspaxos.messages import Key, Stamp
from raycons.consensus.paxos.messages import Ballot


class Change(msgspec.Struct, frozen=True, gc=False):
    """The result of a transition."""

    value: bytes
    deleted: bool  # the value is a tombstone
    outcomes: Sequence[Any]  # one for each request, reported once the value is chosen


class Transition(Protocol):
    """Applies requests to a register. Deterministic, without side effects."""

    def change(self, value: bytes, erased: Stamp, round: int, requests: Sequence[Any]) -> Change:
        """Apply `requests`, in order, to `value` (empty: nothing was ever accepted).

        `erased` is the highest stamp of all erased registers, perhaps including this one. `round`
        is the round of the ballot; those of all earlier changes are lower.
        """

    def look(self, value: bytes, requests: Sequence[Any]) -> Sequence[Any]:
        """Answer `requests`, all of which only read, from `value`."""


class Decided(msgspec.Struct, frozen=True, gc=False):
    """The request was applied, by the change that was chosen under `ballot`."""

    key: Key
    request: Any
    outcome: Any
    ballot: Ballot
    repeated: bool  # an earlier change with it, under another ballot, may also have been chosen


class Deleted(NamedTuple):
    """A change of this proposer made the register a tombstone: it can be collected."""

    key: Key


class GaveUp(NamedTuple):
    """The request is not tried again; `harmless`: it certainly had no effect."""

    key: Key
    request: Any
    harmless: bool


Effect = Send | Decided | Deleted | GaveUp
