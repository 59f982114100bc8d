"""The session table, which passes every command from the log to a state machine exactly once.

A client opens a session and numbers its commands. The table stores the answer to each number until
the client acknowledges it, so a retry gets the answer of the first attempt. This deduplicates
retries. The table is part of the replicated state, so answers survive a change of the leader.

A session expires after its time to live without a command. Only replicated time counts: the time in
each entry, which leaders measure with monotonic clocks. An expired session ends when the leader's
`ExpireSessions` entry is applied, at the same point on every replica, unless one of its commands
comes first.

The commands of several sessions may share an entry (`ExecuteAll`). The table checks each by itself,
passes the operations of the new ones on as one command, and divides the results.
"""

import math
from collections.abc import Callable, Sequence

import msgspec
from msgspec.structs import replace

from raycons.runtime.state_machines.contract import Client, Command, Machine, Notify, State, Ticket
from raycons.runtime.state_machines.sessions.commands import (
    EXECUTED_TAG,
    SHARED_FORMAT,
    AlreadyAcknowledged,
    CloseSession,
    Execute,
    ExecuteAll,
    Executed,
    ExecutedAll,
    ExpireSessions,
    InternalCommand,
    InvalidCommand,
    KeepAlive,
    OpenSession,
    SessionAnswer,
    SessionCommand,
    SessionOk,
    SessionOpened,
    SessionTableFull,
    SharedExecute,
    UnknownSession,
)
from raycons.runtime.state_machines.sessions.records import Session, SessionSettings, load_sessions
from raycons.util.nesting import bounded_decoder

_NONCE_BYTES = 16
_NEVER_US = 2**63
_ENTRY_FULL = SessionTableFull("the commands before it have filled its entry")


class SessionTable:
    """Passes each command of a session to `inner` exactly once; a `Machine`.

    Its commands are encoded `SessionCommand`s, and its answers `SessionAnswer`s. Queries go to
    `inner` unchanged. Call `load` first if the state may not be empty.
    """

    def __init__(
        self, inner: Machine, state: State, settings: SessionSettings | None = None
    ) -> None:
        self._inner = inner
        self._state = state
        self._settings = settings or SessionSettings()
        self._sessions: dict[int, Session] = {}  # by id, which is also the order of registration
        self._by_nonce: dict[bytes, Session] = {}
        self._first_end_us = _NEVER_US  # no session ends before this
        self._encoder = msgspec.msgpack.Encoder()
        self._decode = bounded_decoder(msgspec.msgpack.Decoder(SessionCommand | ExecuteAll))
        self._results = msgspec.msgpack.Decoder(list[msgspec.Raw])
        # These have nothing to do with sessions:
        self.readiness = inner.readiness
        self.user_code = inner.user_code
        self.query = inner.query
        self.long_poll = inner.long_poll
        self.delay_poll = inner.delay_poll
        self.cancel_poll = inner.cancel_poll
        self.woken_tickets = inner.woken_tickets
        self.note_held_leases = inner.note_held_leases
        self.note_leader = inner.note_leader
        self.leader_changed = inner.leader_changed
        self.next_due_us = inner.next_due_us  # no client waits for a session to end
        self.liveness = inner.liveness  # all records of the table belong to the logical state

    def __len__(self) -> int:
        return len(self._sessions)

    @property
    def revision(self) -> int:
        return self._inner.revision

    def load(self) -> None:
        self._inner.load()
        self._sessions = load_sessions(self._state)
        self._by_nonce = {session.nonce: session for session in self._sessions.values()}
        self._first_end_us = self._earliest_end_us()

    def prepare(self, command: Command) -> bool:
        try:
            asked = self._decode(command.data)
        except msgspec.DecodeError:
            return False
        return type(asked) is Execute and self._inner.prepare(
            replace(command, data=bytes(asked.body))
        )

    def apply(self, command: Command, tell: Notify | None = None) -> bytes:
        """Carry out an encoded `SessionCommand`; returns the encoded `SessionAnswer`.

        If the inner machine answers a new command early, so does the table.
        """
        try:
            asked = self._decode(command.data)
        except msgspec.DecodeError as error:
            return self._encoder.encode(
                InvalidCommand(f"these bytes are no session command: {error}")
            )
        if type(asked) is Execute:
            return self._execute(asked, command, tell)
        if type(asked) is ExecuteAll:
            return self._encoder.encode(self._execute_all(asked.commands, command))
        return self._encoder.encode(self._apply_command(asked, command))

    def poller_disconnected(self, ticket: Ticket) -> tuple[int, bytes] | None:
        due = self._inner.poller_disconnected(ticket)
        return None if due is None else (due[0], self._internal_command(due[1]))

    @property
    def is_resuming(self) -> bool:
        return self._inner.is_resuming

    def keep_alive_command(self, time_us: int, reaches: Callable[[Client], bool]) -> bytes | None:
        body = self._inner.keep_alive_command(time_us, reaches)
        return None if body is None else self._internal_command(body)

    def due_command(self, time_us: int) -> bytes | None:
        """An `ExpireSessions` if a session has expired, else the inner machine's command."""
        if time_us > self._first_end_us:
            # This time may be too early, because activity does not update it: compute it again.
            self._first_end_us = self._earliest_end_us()
            if time_us > self._first_end_us:
                return self._encoder.encode(ExpireSessions(self._settings.expired_at_once))
        body = self._inner.due_command(time_us)
        return None if body is None else self._internal_command(body)

    @property
    def has_urgent_work(self) -> bool:
        return self._inner.has_urgent_work

    def _internal_command(self, body: bytes) -> bytes:
        return self._encoder.encode(InternalCommand(msgspec.Raw(body)))

    def _execute(self, do: Execute, command: Command, tell: Notify | None) -> bytes:
        answer = self._admit(do, command)
        if answer is None:
            inner = replace(command, data=bytes(do.body))
            early = None if tell is None else lambda body: tell(self._done(body))
            answer = self._done(self._inner.apply(inner, early))
            self._sessions[do.session].cache_answer(do.number, answer)
        return answer

    def _execute_all(
        self, shared: Sequence[SharedExecute], command: Command
    ) -> ExecutedAll | InvalidCommand:
        if command.version < SHARED_FORMAT:
            return InvalidCommand(f"commands share no entry in format {command.version}")
        if len({do.session for do in shared}) < len(shared):
            return InvalidCommand("a shared entry has one command of a session at most")
        encode, sessions = self._encoder.encode, self._sessions
        known: list[bytes | None] = []
        operations: list[msgspec.Raw] = []
        for do in shared:
            known.append(answer := self._admit(do, command))
            if answer is None:
                operations += do.operations
        results: list[msgspec.Raw] = []
        if operations:
            inner = replace(command, data=encode(operations))
            results = self._results.decode(self._inner.apply(inner))
        answers, end = [], 0
        for do, answer in zip(shared, known, strict=True):
            if answer is None:
                start, end = end, end + len(do.operations)
                if own := results[start:end]:
                    answer = encode((EXECUTED_TAG, own))
                    sessions[do.session].cache_answer(do.number, answer)
                else:  # the inner machine stopped before this command, at a limit of its work
                    sessions[do.session].save()
                    answer = encode(_ENTRY_FULL)
            answers.append(answer)
        return ExecutedAll(answers)

    def _admit(self, do: Execute | SharedExecute, command: Command) -> bytes | None:
        """The answer to a retry, or a refusal; None: execute the command, and cache its answer."""
        session = self._sessions.get(do.session)
        if session is None:
            return self._encoder.encode(UnknownSession(do.session))
        if do.number < 1:
            return self._encoder.encode(
                InvalidCommand(f"commands are numbered from 1, not {do.number}")
            )
        session.refresh(do.acknowledged, command.time_us)
        if do.number < session.mark:
            answer: bytes | None = self._encoder.encode(AlreadyAcknowledged(do.number))
        elif (answer := session.cached_answer(do.number)) is None:
            if session.held_bytes < self._settings.max_unacknowledged_bytes:
                return None
            message = (
                f"session {do.session} holds {session.held_bytes} bytes of answers "
                f"from number {session.mark} on; acknowledge some first"
            )
            answer = self._encoder.encode(SessionTableFull(message))
        session.save()
        return answer

    def _done(self, body: bytes) -> bytes:
        return self._encoder.encode(Executed(msgspec.Raw(body)))

    def _apply_command(
        self,
        asked: OpenSession | KeepAlive | CloseSession | ExpireSessions | InternalCommand,
        command: Command,
    ) -> SessionAnswer:
        match asked:
            case OpenSession():
                return self._open(asked, command)
            case KeepAlive(id, acknowledged):
                session = self._sessions.get(id)
                if session is None:
                    return UnknownSession(id)
                session.refresh(acknowledged, command.time_us)
                session.save()
                return SessionOk()
            case CloseSession(id):
                session = self._sessions.get(id)
                if session is not None:
                    self._end(session)
                return SessionOk()
            case ExpireSessions(limit):
                self._expire(limit, command.time_us)
                return SessionOk()
            case InternalCommand(body):
                inner = replace(command, data=bytes(body))
                return Executed(msgspec.Raw(self._inner.apply(inner)))

    def _open(
        self, asked: OpenSession, command: Command
    ) -> SessionOpened | SessionTableFull | InvalidCommand:
        if len(asked.nonce) != _NONCE_BYTES:
            return InvalidCommand(f"a nonce has {_NONCE_BYTES} bytes, not {len(asked.nonce)}")
        if math.isnan(asked.ttl_s) or asked.ttl_s <= 0:
            return InvalidCommand(f"a time to live is more than 0 s, not {asked.ttl_s}")
        session = self._by_nonce.get(asked.nonce)
        if session is not None:
            session.refresh(0, command.time_us)
        else:
            if len(self._sessions) >= self._settings.max_sessions:
                return SessionTableFull(
                    f"{len(self._sessions)} sessions are open, which is the limit"
                )
            ttl_s = min(max(asked.ttl_s, self._settings.min_ttl_s), self._settings.max_ttl_s)
            ttl_us = round(ttl_s * 1e6)
            session = Session(self._state, command.index, asked.nonce, ttl_us, command.time_us)
            self._sessions[session.id] = session
            self._by_nonce[session.nonce] = session
            self._first_end_us = min(self._first_end_us, session.ends_us)
        session.save()
        return SessionOpened(session.id, session.ttl_us / 1e6)

    def _expire(self, limit: int, time_us: int) -> None:
        over = [session for session in self._sessions.values() if session.ends_us < time_us]
        for session in over[:limit] if limit > 0 else over:
            self._end(session)

    def _end(self, session: Session) -> None:
        session.delete()
        del self._sessions[session.id]
        del self._by_nonce[session.nonce]

    def _earliest_end_us(self) -> int:
        return min((session.ends_us for session in self._sessions.values()), default=_NEVER_US)
