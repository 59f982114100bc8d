"""A register without a log: one key whose value includes the answers to recent requests.

Without a log there is no session table. So each register stores, with its value, its recent answers
to clients. A request that arrives again, through any member, gets the same answer.

    value       the client's value, or nothing: then the record is a tombstone
    revision    of the last change; it increases with every change of the key, even after an erasure
    sessions    for each client with recent changes: the number below which it never retries, and
                the answers from there on
    forgotten   the highest session that was removed to limit the size

Session numbers increase: a new session has a higher number than all forgotten sessions that its
member has seen. If a request comes from an unknown session that is not above `forgotten`, an
earlier copy of it may have been carried out. The register refuses it and does nothing
(`FailureCode.FORGOTTEN`), and the client continues with a new session. A register that no acceptor
has may have been erased, so its `forgotten` is the highest session of all erased registers.

This module is pure and independent of the protocol: `RegisterMachine` is a transition for
`consensus.paxos.caspaxos`.
"""

from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec

from raycons.config import RegisterSettings
from raycons.runtime.state_machines.kv.commands import (
    FORGOTTEN,
    Append,
    CompareAndSwap,
    Delete,
    DeleteDone,
    Failed,
    FailureCode,
    KeyValue,
    Operation,
    Put,
    PutDone,
    Range,
    RangeDone,
    Result,
    SwapDone,
)
from raycons.runtime.state_machines.kv.settings import (
    KeyValueSettings,
    appended_value,
    validate_pair,
    validate_span,
)

REMEDY = (
    'protocol="caspaxos" keeps each key by itself, without a log; start the cluster with '
    'protocol="raft" or protocol="multipaxos" for this'
)


class CachedResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An answer that the client may request again."""

    number: int  # the number of the client's frame
    place: int  # the position of the operation in the frame
    answer: msgspec.Raw


class Session(msgspec.Struct, array_like=True, gc=False):
    """The answers to one client."""

    id: int
    mark: int  # the client never retries lower numbers
    answers: tuple[CachedResult, ...]


class RegisterRecord(msgspec.Struct, array_like=True, gc=False):
    """The content of a register."""

    value: bytes | None = None  # None: the key is absent
    revision: int = 0
    created: int = 0  # the revision that created the key
    version: int = 0  # the number of changes since then
    sessions: tuple[Session, ...] = ()  # by id
    forgotten: int = 0


class Request(msgspec.Struct):
    """One operation on a key, with its unique id."""

    operation: Operation
    session: int  # 0: a read, which can be repeated
    number: int
    place: int
    acknowledged: int
    token: Any = None  # identifies the caller; the register ignores it
    is_applied: bool = False  # set by each change that doesn't refuse it, whether chosen or not


class Quiesce(NamedTuple):
    """Prepare the register for its erasure, or for a change of the members.

    This does not change its value. `token` identifies the caller; the register ignores it.
    """

    token: str


class Quiesced(NamedTuple):
    """The result of `Quiesce`; see `consensus.paxos.caspaxos.collection`."""

    deleted: bool
    stamp: int
    round: int


class RegisterUpdate(msgspec.Struct, frozen=True, gc=False):
    """A register's new bytes, and the answers to send once these bytes are chosen."""

    value: bytes
    deleted: bool
    outcomes: Sequence[Result | Quiesced]


# The sessions of a change's requests, each with its answers by frame and place.
_Opened = dict[int, tuple[Session, dict[tuple[int, int], CachedResult]]]

_decode_result: Callable[[msgspec.Raw], Result] = msgspec.msgpack.Decoder(Result).decode
_encode = msgspec.msgpack.Encoder().encode


class RegisterMachine:
    """Carries out operations on a register's bytes. `highest` is the highest stamp seen."""

    def __init__(self, settings: KeyValueSettings, bounds: RegisterSettings) -> None:
        self._settings = settings
        self._bounds = bounds
        self.highest = 0

    def change(
        self, value: bytes, erased: int, round: int, requests: Sequence[Request | Quiesce]
    ) -> RegisterUpdate:
        """Carry out `requests`, in order, on the register `value` (empty: unknown).

        `erased` is the highest stamp of all erased registers. `round` is the round of the ballot;
        those of all earlier changes of this key are lower.
        """
        draft = _decode(value) if value else _Draft(forgotten=erased)
        opened: _Opened = {}
        outcomes: list[Result | Quiesced] = []
        for request in requests:
            if isinstance(request, Quiesce):
                outcomes.append(draft.quiesce())
            elif request.session == 0:
                outcomes.append(draft.read(request.operation))
            else:
                outcomes.append(outcome := self._apply_once(draft, opened, request, round))
                request.is_applied |= outcome is not FORGOTTEN
        for session, answers in opened.values():
            session.answers = tuple(answers.values())
        encoded, bounds = _encode(draft), self._bounds
        if len(draft.sessions) > bounds.max_sessions or len(encoded) > bounds.max_answer_bytes:
            draft.evict_sessions(bounds)
            encoded = _encode(draft)
        if draft.forgotten > self.highest:
            self.highest = draft.forgotten
        return RegisterUpdate(encoded, draft.value is None, outcomes)

    def look(self, value: bytes, requests: Sequence[Request]) -> Sequence[Result]:
        """The results of reads of the register `value`."""
        draft = _decode(value) if value else _Draft()
        return [draft.read(request.operation) for request in requests]

    def validate(self, operation: Operation) -> Failed | None:
        """The reason to refuse an operation, invalid or unsupported by registers; or None."""
        match operation:
            case Put() | Append() | CompareAndSwap():
                return validate_pair(self._settings, operation.key, operation.value)
            case Range():
                if operation.end is not None:
                    return _unsupported("a range of keys")
                if operation.revision:
                    return _unsupported("a read at an older revision")
                return validate_span(operation.key, None)
            case Delete(key, end):
                if end is not None:
                    return _unsupported("the deletion of a range of keys")
                return validate_span(key, None)
            case _:
                return _unsupported(_NAMES.get(type(operation).__name__, "this operation"))

    def _apply_once(self, draft: _Draft, opened: _Opened, request: Request, round: int) -> Result:
        """Carry out the request, unless it was or may have been carried out before."""
        if request.session not in opened:
            opened[request.session] = draft.open_session(request.session)
        session, answers = opened[request.session]
        mark, place = session.mark, (request.number, request.place)
        known = answers.get(place)
        if known is not None:
            return _decode_result(known.answer)
        if request.number < mark or (not mark and request.session <= draft.forgotten):
            return FORGOTTEN
        result = draft.apply(request.operation, self._settings, round)
        if not mark:
            session.mark = 1
            draft.sessions = tuple(sorted((*draft.sessions, session), key=_session_id))
        if request.acknowledged > mark:
            session.mark = request.acknowledged
            for earlier in [*answers]:
                if earlier[0] < session.mark:
                    del answers[earlier]
        answers[place] = CachedResult(*place, msgspec.Raw(_encode(result)))
        return result


class _Draft(RegisterRecord):
    """A record that is being changed. Sessions without a request stay as they were decoded."""

    def open_session(self, id: int) -> tuple[Session, dict[tuple[int, int], CachedResult]]:
        """The session and its answers; one with mark 0 if the record does not have it."""
        for session in self.sessions:
            if session.id == id:
                return session, {(one.number, one.place): one for one in session.answers}
        return Session(id, 0, ()), {}

    def apply(self, operation: Operation, settings: KeyValueSettings, round: int) -> Result:
        match operation:
            case Put():
                self._set(operation.value, round)
                return PutDone(self.revision)
            case Append():
                longer = appended_value(settings, operation, self.value)
                if isinstance(longer, Failed):
                    return longer
                self._set(longer, round)
                return PutDone(self.revision)
            case CompareAndSwap(_, expect, value):
                if self.value != expect:
                    return SwapDone(self.revision, False)
                self._set(value, round)
                return SwapDone(self.revision, True)
            case Delete():
                if self.value is None:
                    return DeleteDone(self.revision, 0)
                self._set(None, round)
                return DeleteDone(self.revision, 1)
            case _:
                return self.read(operation)

    def _set(self, value: bytes | None, round: int) -> None:
        # Rounds keep increasing after a register was erased, and so do revisions.
        self.revision = max(self.revision + 1, round)
        if self.value is None:
            self.created, self.version = self.revision, 0
        self.version += 1
        self.value = value
        if value is None:
            self.created = self.version = 0

    def read(self, operation: Operation) -> Result:
        assert isinstance(operation, Range)
        if self.value is None:
            return RangeDone(self.revision, (), 0, False)
        if operation.count_only:
            return RangeDone(self.revision, (), 1, False)
        value = None if operation.keys_only else self.value
        pair = KeyValue(operation.key, value, self.created, self.revision, self.version)
        return RangeDone(self.revision, (pair,), 1, False)

    def evict_sessions(self, bounds: RegisterSettings) -> None:
        """Remove the oldest sessions until the record is within its limits."""
        sizes = [sum(len(one.answer) for one in session.answers) for session in self.sessions]
        size, evicted = sum(sizes), 0
        while len(sizes) - evicted > bounds.max_sessions or size > bounds.max_answer_bytes:
            self.forgotten = max(self.forgotten, self.sessions[evicted].id)
            size -= sizes[evicted]
            evicted += 1
        self.sessions = self.sessions[evicted:]

    def quiesce(self) -> Quiesced:
        stamp = max([self.forgotten, *map(_session_id, self.sessions)])
        return Quiesced(self.value is None, stamp, self.revision)


_decode = msgspec.msgpack.Decoder(_Draft).decode
_session_id = attrgetter("id")
_NAMES = {"Txn": "a transaction", "Compact": "a compaction", "Sweep": "a compaction"}


def _unsupported(what: str) -> Failed:
    return Failed(FailureCode.UNSUPPORTED, 0, f"{what} is not possible in this cluster: {REMEDY}")
