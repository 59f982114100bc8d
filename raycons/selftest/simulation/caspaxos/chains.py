"""A register's chain of changes: each chosen value was computed from the one chosen before.

A naive model of one key executes every request at its place in the chain. So it can check any
answer, and find its place. Together with real time (`history`) this is a complete check of
linearizability, because keys are independent of each other.
"""

from bisect import bisect_left
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from raycons.consensus.paxos.messages import NO_BALLOT, Ballot
from raycons.lab.simulation.world import Violation
from raycons.runtime.state_machines.kv.commands import (
    FORGOTTEN,
    Append,
    CompareAndSwap,
    Delete,
    DeleteDone,
    Put,
    PutDone,
    Range,
    RangeDone,
    SwapDone,
)
from raycons.runtime.state_machines.kv.settings import too_large_failure
from raycons.runtime.state_machines.register import RegisterRecord, Request

RequestId = tuple[int, int, int]  # session, number, place

_decode = msgspec.msgpack.Decoder(RegisterRecord).decode


class Proposal(NamedTuple):
    """A change that was proposed, and may be chosen."""

    base: Ballot  # of the value that it was computed from; NO_BALLOT: there was none
    value: bytes
    requests: Sequence[Any]
    outcomes: Sequence[Any]
    epoch: int
    erased: int  # without a base: the highest stamp of an erasure that the acceptors knew


class RegisterState(NamedTuple):
    """A key's value and revision at one place of its chain."""

    value: bytes | None
    revision: int


class RegisterChain:
    """All changes of one key."""

    def __init__(self, key: bytes, max_value_bytes: int) -> None:
        self.key = key
        self._max_value_bytes = max_value_bytes
        self.proposals: dict[Ballot, Proposal] = {}
        self.head: Ballot = NO_BALLOT  # the newest that is known to be chosen
        self.members: set[Ballot] = {NO_BALLOT}
        self._highest: dict[int, Ballot] = {}  # the highest proposal of each epoch
        self._epoch = 0  # the head is above all proposals of earlier epochs
        self.released: dict[Ballot, int] = {}  # tombstones that may be erased, with their stamps
        self.states = [RegisterState(None, 0)]  # before the first request, after it, ...
        self._effects: dict[RequestId, Any] = {}  # the answer to each executed request
        self.places: dict[bytes, tuple[int, Any]] = {}  # by written value: its place and answer

    @property
    def position(self) -> int:
        """How many requests were executed."""
        return len(self.states) - 1

    # --- proposals --------------------------------------------------------------------------------

    def propose(self, ballot: Ballot, proposal: Proposal) -> None:
        """A proposer that has completed phase 1 proposes a change.

        Raises Violation if it knows too little of what was erased, or outdoes a newer epoch.
        """
        self.proposals[ballot] = proposal
        epoch = proposal.epoch
        self._highest[epoch] = max(ballot, self._highest.get(epoch, NO_BALLOT))
        self.raise_min_ballot(self._epoch)
        if proposal.base == NO_BALLOT:
            self._check_erasures(ballot, proposal)

    def _check_erasures(self, ballot: Ballot, proposal: Proposal) -> None:
        """A change that starts from no value must take all earlier erasures into account."""
        unknown = {
            erased: stamp
            for erased, stamp in self.released.items()
            # The acceptors that erased it answer no proposal of an earlier epoch.
            if stamp > proposal.erased and self.proposals[erased].epoch <= proposal.epoch
        }
        if unknown:
            raise Violation(
                "erasures-are-known",
                f"{self.key!r}: {ballot} starts from no value, but its acceptors reported erasures "
                f"only up to {proposal.erased}, not {unknown}",
            )

    def raise_min_ballot(self, epoch: int) -> None:
        """From now on the head must be above all proposals of epochs before this one.

        An acceptor that has not heard of the newer epoch could still accept a higher proposal, and
        later phases 1 would prefer it to newer values.
        """
        self._epoch = max(epoch, self._epoch)
        for earlier, highest in self._highest.items():
            if earlier < self._epoch and highest > self.head:
                raise Violation(
                    "ballots-rise-with-epochs",
                    f"{self.key!r}: {highest} was proposed in epoch {earlier}, but the newest "
                    f"chosen ballot in epoch {self._epoch} is {self.head}",
                )

    def release(self, ballot: Ballot) -> None:
        """A collector has the tombstone of this ballot erased."""
        record = _decode(self.proposals[ballot].value)
        self.released[ballot] = max([record.forgotten, *(one.id for one in record.sessions)])

    # --- growing ----------------------------------------------------------------------------------

    def on_chosen(self, ballot: Ballot) -> list[bytes]:
        """A quorum accepted the value of this ballot; returns the writes that now take effect.

        Raises Violation if the value does not continue the chain.
        """
        if ballot in self.members:
            return []
        if ballot < self.head:
            raise Violation(
                "one-chain",
                f"{self.key!r}: {ballot} is chosen, but {self.head} was made without its value",
            )
        path = [ballot]
        while path[-1] != self.head:
            base = self.proposals[path[-1]].base
            if base == NO_BALLOT and self.head in self.released:
                break  # no value: its tombstone was erased
            if base < self.head:
                raise Violation(
                    "one-chain",
                    f"{self.key!r}: {ballot} is chosen, but {path[-1]} in its chain was made from "
                    f"{base}, not from {self.head}, which was chosen before",
                )
            path.append(base)
        if path[-1] == self.head:
            path.pop()
        written: list[bytes] = []
        for link in reversed(path):
            self.members.add(link)
            written += self._execute(link, self.proposals[link])
        self.head = ballot
        self.raise_min_ballot(self.proposals[ballot].epoch)
        return written

    def _execute(self, ballot: Ballot, proposal: Proposal) -> list[bytes]:
        written: list[bytes] = []
        for request, outcome in zip(proposal.requests, proposal.outcomes, strict=True):
            if isinstance(request, Request):
                written += self._execute_request(request, outcome)
        record = _decode(proposal.value)
        value, revision = self.states[-1]
        if record.value != value or (value is not None and record.revision != revision):
            raise Violation(
                "machine-answers",
                f"{self.key!r} under {ballot}: it holds {record.value!r} of revision "
                f"{record.revision}, not {value!r} of {revision}",
            )
        return written

    def _execute_request(self, request: Request, outcome: Any) -> list[bytes]:
        operation = request.operation
        if outcome == FORGOTTEN and request.session:
            return []
        identity = (request.session, request.number, request.place)
        if request.session and identity in self._effects:
            if self._effects[identity] != outcome:
                raise Violation(
                    "exactly-once",
                    f"{self.key!r}: {operation} was answered {self._effects[identity]}, and now "
                    f"{outcome}",
                )
            return []
        expected, state = self._expected_result(operation, outcome)
        if expected != outcome:
            raise Violation(
                "machine-answers", f"{self.key!r}: {operation} gave {outcome}, not {expected}"
            )
        self.states.append(state)
        if not request.session:
            return []
        self._effects[identity] = outcome
        if not isinstance(operation, Put | Append | CompareAndSwap):
            return []
        if operation.value in self.places:
            raise Violation("exactly-once", f"{self.key!r}: {operation.value!r} took effect twice")
        self.places[operation.value] = self.position, outcome
        return [operation.value]

    def _expected_result(self, operation: Any, outcome: Any) -> tuple[Any, RegisterState]:
        """The expected answer and state; a change may have any revision above the last one."""
        value, revision = before = self.states[-1]
        if isinstance(operation, Append):
            held = value or b""
            if len(held) + len(operation.value) > self._max_value_bytes:
                return too_large_failure(operation, len(held), self._max_value_bytes), before
            operation = Put(operation.key, held + operation.value)
        risen = max(getattr(outcome, "revision", 0), revision + 1)
        match operation:
            case Put(_, new):
                return PutDone(risen), RegisterState(new, risen)
            case CompareAndSwap(_, expect, new):
                if value == expect:
                    return SwapDone(risen, True), RegisterState(new, risen)
                return SwapDone(self._unchanged_revision(outcome), False), before
            case Delete():
                if value is None:
                    return DeleteDone(self._unchanged_revision(outcome), 0), before
                return DeleteDone(risen, 1), RegisterState(None, risen)
            case Range():
                return self._expected_read(before, outcome), before
            case _:
                raise Violation("machine-answers", f"registers have no {operation}")

    def _unchanged_revision(self, outcome: Any) -> int:
        """The revision in an answer that changed nothing; 0 if the register was erased."""
        value, revision = self.states[-1]
        return 0 if value is None and outcome.revision == 0 else revision

    def _expected_read(self, state: RegisterState, outcome: Any) -> Any:
        """The expected answer to a read; it copies the numbers that the model does not track."""
        value, revision = state
        if value is None:
            return RangeDone(self._unchanged_revision(outcome), (), 0, False)
        if not outcome.pairs:
            return (value, revision)  # unequal to any answer
        [pair] = outcome.pairs
        pairs = (msgspec.structs.replace(pair, value=value, mod_revision=revision),)
        return RangeDone(revision, pairs, 1, False)

    # --- answers ----------------------------------------------------------------------------------

    def position_of_state(self, value: bytes | None, revision: int, floor: int) -> int | None:
        """The first place from `floor` on with this value and revision; None: there is none."""
        if value is None and revision == 0:
            return next(
                (n for n in range(floor, len(self.states)) if self.states[n].value is None), None
            )
        first = bisect_left(self.states, revision, key=lambda state: state.revision)
        place = max(first, floor)
        if place < len(self.states) and self.states[place] == RegisterState(value, revision):
            return place
        return None
