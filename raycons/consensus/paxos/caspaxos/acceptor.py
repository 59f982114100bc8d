"""An acceptor of registers: the promise and the accepted value of each key.

Pure. `receive` returns the answer, after it has changed `registers` and `state`. An answer other
than a refusal may leave only when these changes are on disk.

Safety does not depend on the last section, flow control: `TooLarge` changes no state, like a lost
request, and a page of keys may end anywhere.
"""

from collections.abc import Iterator
from typing import Protocol

import msgspec

from raycons.consensus.paxos.caspaxos.messages import (
    SMALL_BYTES,
    Accept,
    Accepted,
    Age,
    CarryOn,
    Elsewhere,
    Epoch,
    Forbid,
    Forbidden,
    Inherit,
    Inherited,
    Key,
    Listed,
    Listing,
    Message,
    Outdated,
    Prepare,
    Promise,
    Query,
    Refusal,
    Stamp,
    ToAcceptor,
    Told,
    TooLarge,
)
from raycons.consensus.paxos.messages import NO_BALLOT, Ballot

# Pacing: the registers of a page are copied together, so it ends with the one that reaches a limit.
LISTED_AT_ONCE = 256
LISTED_BYTES = 512 * 1024  # of keys and values


class Register(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What an acceptor must keep about a key until the register is erased."""

    promised: Ballot = NO_BALLOT
    accepted: Ballot = NO_BALLOT
    value: bytes = b""
    deleted: bool = False  # the value is a tombstone, or there is none


UNKNOWN = Register(deleted=True)  # `deleted`, so that a promise without a value is collected, too


class AcceptorState(msgspec.Struct, frozen=True, array_like=True):
    """What an acceptor must keep besides the registers."""

    ages: tuple[tuple[int, Age], ...] = ()  # the lowest age accepted from each proposer
    erased: Stamp = 0  # the highest stamp of any register that was erased


class Registers(Protocol):
    """The storage of an acceptor's registers."""

    def get(self, key: Key) -> Register | None:
        """The register, or None."""

    def put(self, key: Key, register: Register) -> None:
        """Store the register."""

    def erase(self, key: Key) -> None:
        """Erase the register."""

    def keys_to_copy(self, after: Key) -> Iterator[Key]:
        """The keys after `after`, in order, that existed at the first call in this epoch."""


class Acceptor:
    """Promises, and accepts everything that no promise forbids."""

    def __init__(self, registers: Registers, state: AcceptorState, epoch: Epoch) -> None:
        """`state` is what is on disk; AcceptorState() at first."""
        self.registers = registers
        self.state = state
        self.epoch = epoch
        self._ages = dict(state.ages)

    def receive(self, message: ToAcceptor) -> Message | None:
        """Handle a request; return the answer, if there is one."""
        if message.epoch != self.epoch:
            return Elsewhere(self.epoch)
        if isinstance(message, Accept):  # the most frequent request; `match` takes longer
            return self._accept(message)
        match message:
            case Prepare():
                return self._prepare(message)
            case Query():
                known = self.registers.get(message.key) or UNKNOWN
                told = Told(message.key, message.number, known.accepted, known.value)
                return _too_large(message, known) or told
            case Forbid(number, ages):
                return self._forbid(number, ages)
            case CarryOn(registers, stamp):
                self._erase(registers, stamp)
                return None
            case Listing(number, after):
                return self._list(number, after)
            case Inherit(number, erased):
                self._inherit(erased)
                return Inherited(number)

    def _prepare(self, message: Prepare) -> Message:
        key, ballot = message.key, message.ballot
        if self._outgrown(ballot, message.age):
            return Outdated(key, ballot)
        known = self.registers.get(key) or UNKNOWN
        if ballot < known.promised:
            return Refusal(key, ballot, known.promised)
        if deferral := _too_large(message, known):
            return deferral
        if ballot > known.promised:
            self.registers.put(key, msgspec.structs.replace(known, promised=ballot))
        return Promise(key, ballot, known.accepted, known.value, self.state.erased)

    def _accept(self, message: Accept) -> Message:
        key, ballot = message.key, message.ballot
        if self._outgrown(ballot, message.age):
            return Outdated(key, ballot)
        known = self.registers.get(key) or UNKNOWN
        if ballot == known.accepted:
            # A repeated Accept. The promise of `following` is still valid, whatever was promised
            # since.
            return Accepted(key, ballot)
        if ballot < known.promised:
            return Refusal(key, ballot, known.promised)
        promised = max(ballot, message.following)
        self.registers.put(key, Register(promised, ballot, message.value, message.deleted))
        return Accepted(key, ballot)

    def _outgrown(self, ballot: Ballot, age: Age) -> bool:
        return age < self._ages.get(ballot.proposer, 0)

    # --- collection -------------------------------------------------------------------------------

    def _forbid(self, number: int, ages: tuple[tuple[int, Age], ...]) -> Message:
        for proposer, age in ages:
            self._ages[proposer] = max(age, self._ages.get(proposer, 0))
        self._become(ages=tuple(sorted(self._ages.items())))
        return Forbidden(number)

    def _erase(self, registers: tuple[tuple[Key, Ballot], ...], stamp: Stamp) -> None:
        self._inherit(stamp)
        for key, ballot in registers:
            known = self.registers.get(key)
            # Keep a promise above the tombstone's ballot. The proposer that got it has seen the
            # tombstone; without the promise, a lower ballot could be accepted unnoticed.
            if known is not None and known.accepted == known.promised == ballot:
                self.registers.erase(key)

    # --- configurations ---------------------------------------------------------------------------

    def _list(self, number: int, after: Key) -> Message:
        keys = self.registers.keys_to_copy(after)
        return Listed(number, _first_page(keys, self.registers), self.state.erased)

    def _inherit(self, erased: Stamp) -> None:
        if erased > self.state.erased:
            self._become(erased=erased)

    def _become(self, **fields: object) -> None:
        self.state = msgspec.structs.replace(self.state, **fields)


# --- flow control ---------------------------------------------------------------------------------


def _too_large(request: Prepare | Query, known: Register) -> TooLarge | None:
    if request.if_small and len(known.value) > SMALL_BYTES:
        return TooLarge(request.key, len(known.value))
    return None


def _first_page(keys: Iterator[Key], registers: Registers) -> tuple[Key, ...]:
    page: list[Key] = []
    size_bytes = 0
    for key in keys:
        page.append(key)
        size_bytes += len(key) + len((registers.get(key) or UNKNOWN).value)
        if len(page) == LISTED_AT_ONCE or size_bytes >= LISTED_BYTES:
            break
    return tuple(page)
