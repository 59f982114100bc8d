"""How the client handles the members' messages, and attempts that fail.

An answer ends its call. A refusal or a silent member leads to another attempt, mostly elsewhere. If
the group has forgotten the client's session, its commands move to the next one, unless an earlier
attempt may have had an effect.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from raycons.runtime.client.requests import outcome
from raycons.runtime.client.requests.attempts import InFlightAttempts
from raycons.runtime.client.requests.calls import (
    Call,
    CommandBatch,
    KeepAliveCall,
    LongPoll,
    OpenSessionCall,
    PendingOperation,
    ReadBatch,
)
from raycons.runtime.client.requests.direct_calls import finish_overdue
from raycons.runtime.client.requests.follower_reads import (
    ReadRouter,
    SessionReadBatch,
    newest_revision,
)
from raycons.runtime.client.requests.outbox import Outbox
from raycons.runtime.client.requests.pending import PendingOperations
from raycons.runtime.client.requests.routing import NO_MEMBER, Router
from raycons.runtime.client.requests.session import Session
from raycons.runtime.client.requests.session_keeper import SessionKeeper
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.disk_space import adds_data, frees_space
from raycons.runtime.member.protocol import Answer, LeaderHint, RefusalCode, Refused
from raycons.runtime.state_machines.kv import commands, formats
from raycons.runtime.state_machines.sessions import commands as sessions
from raycons.runtime.transport.contract import PeerId


class StaleResult(NamedTuple):
    """A stale read's result, and the longest time since its member had news from a leader."""

    result: commands.Result
    lag_s: float


_QUORUM_CALLS = (CommandBatch, ReadBatch)
_SESSION_CALLS = (CommandBatch, OpenSessionCall, KeepAliveCall)
_decode_answer = msgspec.msgpack.Decoder(sessions.SessionAnswer).decode
_decode_results = msgspec.msgpack.Decoder(formats.AnyResults).decode
_decode_replies = msgspec.msgpack.Decoder(formats.Replies).decode


@dataclass(eq=False, repr=False)
class ReplyHandler:
    """Decides what follows from an answer, a refusal or silence."""

    _pending_ops: PendingOperations
    _attempts: InFlightAttempts
    _outbox: Outbox
    _routing: Router
    _registration: SessionKeeper
    _read_router: ReadRouter
    _settings: ClientSettings

    def __post_init__(self) -> None:
        self.last_refusal: Refused | None = None  # since the last answer
        self._seen = self._read_router.seen

    # --- finished operations ----------------------------------------------------------------------

    def complete(self, call: Call, results: Sequence[Any]) -> None:
        """Finish `call`, and give each of its operations its result."""
        self._outbox.remove(call)
        if len(results) != len(call.operations):
            # The state machine answers a frame that it cannot decode with a single Failed.
            alone = results[0] if _is_failed(results) else outcome.unreadable_reply_error(call)
            self._seen.note_error(alone)
            results = [alone] * len(call.operations)
        operations, call.operations = call.operations, []  # leaves no reference cycle
        self._pending_ops.finish_all(operations, results)

    def _fail(self, call: Call, error: Exception, now: float) -> None:
        if isinstance(call, OpenSessionCall):
            self._routing.back_off(now)
        self._registration.failed(call, now)
        self._seen.note_error(error)
        self.complete(call, [error] * len(call.operations))

    # --- failed attempts --------------------------------------------------------------------------

    def retry(self, call: Call, now: float) -> None:
        """Queue `call` for another attempt, unless one is in progress or retrying is useless."""
        if call.latest in call.requests:
            return
        if not call.is_idempotent():
            self._fail(call, outcome.unknown_change_error(), now)
        elif isinstance(call, CommandBatch) and call.session.ended:
            self._end_with_session(call, now)
        else:
            self._outbox.wait(call)

    def handle_timeout(self, call: Call, now: float) -> None:
        """Handle a timeout on an open connection, where the request or the answer may be lost."""
        if not call.is_idempotent() or not call.retries_on_timeout():
            return  # its deadline or a lost connection will end it
        if call.member is None:
            # Only the last member counts: earlier ones may have answered other calls since.
            member = call.requests[call.latest]
            if (until := self._routing.patient_until(member, call.sent_at)) > now:
                self._attempts.extend_timeout(call, until)
                return
            self._routing.timed_out(member, now)
        elif isinstance(call, ReadBatch):
            silent_at = self._read_router.timeout_at(call)
            if silent_at > now:
                self._attempts.extend_timeout(call, silent_at)
                return
            self._read_router.avoid(call.requests[call.latest], now)
        if isinstance(call, CommandBatch) and call.session.ended:
            self._end_with_session(call, now)
        else:
            self._outbox.wait(call)  # an answer to an earlier attempt is still accepted

    # --- messages ---------------------------------------------------------------------------------

    def update_leader(self, member: PeerId, news: LeaderHint) -> None:
        """`member` reported the leader and the members' addresses."""
        if news.max_frames:  # a member that is joining names no limit
            self._outbox.spacing.limit = news.max_frames
        known = self._routing.addresses
        changed = self._routing.update_leader(member, news)
        if self._routing.addresses != known:
            self._outbox.update_addresses(self._routing.addresses)
        if changed and self._routing.leader != NO_MEMBER:
            self._move_calls()

    def _move_calls(self) -> None:
        """Send the calls that wait at other members to the new leader now, not after a timeout.

        Those members may be paused or disconnected. The session prevents a second execution.
        """
        for call in self._attempts.all():
            elsewhere = self._routing.leader not in call.requests.values()
            if call.member is None and elsewhere and call.is_idempotent():
                self._outbox.wait(call)

    def move_long_polls(self) -> None:
        """Send the questions that wait at other members to the one that now serves this client."""
        for call in self._attempts.all():
            if isinstance(call, LongPoll) and self._routing.leader not in call.requests.values():
                self._outbox.wait(call)

    def refused(self, member: PeerId, refusal: Refused, now: float) -> None:
        """`member` refused an attempt: try again, mostly elsewhere, or fail the call."""
        call = self._attempts.find(refusal.request)
        if call is None:
            return
        if refusal.code == RefusalCode.LEADERSHIP_LOST:
            self._attempts.unanswered(refusal.request)
        else:
            self._attempts.refused(refusal.request)
        self.last_refusal = call.refusal = refusal
        if (
            refusal.code == RefusalCode.NO_ROOM
            and isinstance(call, CommandBatch)
            and self._split(call)
        ):
            return
        if refusal.code not in outcome.TRANSIENT:
            self._fail(call, outcome.permanent_refusal_error(call, refusal), now)
            return
        if type(call) is SessionReadBatch:
            self._fall_back_to_leader(call, member, refusal.message, now)
        elif call.member is not None:
            call.not_before = now + self._routing.pause_s(call.attempts)
        elif refusal.code == RefusalCode.UNAVAILABLE and not self._routing.term:
            # In a group without a leader, try another member: this one may be disconnected from the
            # others, or removed without knowing it.
            self._routing.redirect(member, NO_MEMBER, now)
        elif refusal.code in (RefusalCode.OVERLOADED, RefusalCode.UNAVAILABLE, RefusalCode.ARCHIVE):
            self._routing.pushed_back(member, now)
        else:
            self._routing.redirect(member, refusal.leader, now)
        self.retry(call, now)

    def _reject(self, member: PeerId, answer: Answer, code: int, text: str, now: float) -> None:
        """Treat an answer as a refusal."""
        self.refused(member, Refused(answer.request, code, NO_MEMBER, text), now)

    def _split(self, frame: CommandBatch) -> bool:
        """Divide `frame`, if the members may have room for a part of it.

        First separate the new data from the deletions, then delete less at once.
        """
        waiting = [pending for pending in frame.operations if pending.operation is not None]
        adds = [adds_data(each.operation, frees_space(each.operation)) for each in waiting]
        if frame.unresolved or all(adds) or len(frame.operations) == 1:
            return False
        half = [place < len(adds) // 2 for place in range(len(adds))]
        chosen = adds if any(adds) else half
        self._outbox.remove(frame)
        frame.operations = []
        for part in (True, False):
            members = [
                pending
                for pending, is_chosen in zip(waiting, chosen, strict=True)
                if is_chosen is part and pending.call is frame
            ]
            if members:
                self._outbox.wait(CommandBatch(members, frame.session, self._settings))
        return True

    def _fall_back_to_leader(
        self, call: SessionReadBatch, member: PeerId, shortfall: str, now: float
    ) -> None:
        """`member` is behind: ask the leader at once, and after a pause the others."""
        self._read_router.avoid(member, now)
        call.shortfalls[member] = shortfall
        if call.attempts > 1:
            call.not_before = now + self._routing.pause_s(call.attempts)

    def answered(self, member: PeerId, answer: Answer, now: float) -> None:
        """`member` answered an attempt, which ends its call in most cases."""
        call = self._attempts.find(answer.request)
        if call is None:
            self._routing.answered(member)  # too late for the caller, but the member serves
            return
        self.last_refusal = None
        if call.member is None and (self._routing.term or self._proves_leader(call, member)):
            left = self._routing.leader
            self._routing.served(member)
            if self._routing.leader != left:
                if self._routing.has_log:
                    self._move_calls()  # the search may have sent one to the member that it left
                else:
                    self.move_long_polls()  # a second proposer of the same keys would duel
            elif self._routing.unlisted and member == left and isinstance(call, _QUORUM_CALLS):
                self._routing.forget_unlisted()
                self._outbox.update_addresses(self._routing.addresses)
        try:
            if isinstance(call, _SESSION_CALLS):
                reply = _decode_answer(answer.body)
                if type(call) is CommandBatch and type(reply) is sessions.Executed:
                    self._executed(call, answer, _decode_results(reply.body), now)
                else:
                    self._session_answered(call, member, answer, reply, now)
            elif isinstance(call, ReadBatch):
                self._queries_answered(call, member, answer, now)
            elif isinstance(call, LongPoll):
                replies = _decode_replies(answer.body)
                self._seen.observe_results(replies, now)
                self.complete(call, replies)
            else:
                self._fail(call, outcome.unreadable_reply_error(call), now)
        except msgspec.DecodeError:
            self._fail(call, outcome.unreadable_reply_error(call), now)

    def _proves_leader(self, call: Call, member: PeerId) -> bool:
        """Whether the answer shows that `member` can serve this client, in a group without terms.

        Any member of it answers for a session by itself. This proves little while operations wait
        there, perhaps for a quorum that the member cannot reach.
        """
        if not isinstance(call, OpenSessionCall | KeepAliveCall):
            return True
        return self._attempts.sent_to(member) == [call]

    def _queries_answered(
        self, call: ReadBatch, member: PeerId, answer: Answer, now: float
    ) -> None:
        results: Sequence[Any] = _decode_results(answer.body)
        seen, revision = self._seen, newest_revision(results)
        sent_at = self._attempts.sent_at[answer.request]
        if call.member is None:  # it was linearizable
            self._routing.note_latency(sent_at, now)
            seen.observe_read(results, call.doubts, now)
        elif type(call) is SessionReadBatch and self._is_too_old(call, revision):
            text = f"it answered as of revision {revision}, before {call.revision}"
            self._reject(member, answer, RefusalCode.UNAVAILABLE, text, now)
            return
        elif any(map(self._is_behind, call.operations, results, strict=False)):
            text = "its state does not include the requested revision yet"
            self._reject(member, answer, RefusalCode.UNAVAILABLE, text, now)
            return
        else:
            self._read_router.answered(member, revision)
            if call.is_brief:
                self._read_router.note_latency(member, sent_at, now)
            if answer.request != call.latest:
                self._read_router.extend_timeout(now)
            results = [StaleResult(result, answer.lag_s) for result in results]
            seen.observe_revision(revision, now)
        asked = call.operations
        if 0 < len(results) < len(asked) and not _is_failed(results):
            # The answer had no room for the others, so ask them again at once.
            rest = call.after(len(results), self._settings)
            call.operations = asked[: len(results)]
            if rest.operations:
                self._outbox.wait(rest)
        self.complete(call, results)

    def _is_behind(self, asked: PendingOperation, result: Any) -> bool:
        """Whether a member lacks a revision that exists, such as that of a scan's first page."""
        if type(result) is not commands.Failed or (query := asked.query) is None:
            return False
        is_future = result.reason is commands.FailureCode.FUTURE_REVISION
        return is_future and query.revision <= self._seen.revision

    def _is_too_old(self, call: SessionReadBatch, revision: int) -> bool:
        """Whether an answer of this revision lacks what the client has seen; 0: it has none."""
        return 0 < revision < call.revision and self._routing.has_log

    # --- the session ------------------------------------------------------------------------------

    def _executed(
        self, frame: CommandBatch, answer: Answer, results: Sequence[Any], now: float
    ) -> None:
        frame.session.refreshed(now)
        self._routing.note_latency(self._attempts.sent_at[answer.request], now)
        self._seen.observe_results(results, now)
        if 0 < len(results) < len(frame.operations) and not _is_failed(results):
            # The answer had no room for the others, so the member did not carry them out.
            places = range(len(frame.operations))
            self._pending_ops.requeue(frame, [place >= len(results) for place in places])
        if commands.FORGOTTEN in results or commands.DOUBTFUL in results:
            if self._awaits_other_attempts(frame, answer, results, now):
                return
            results = self._requeue_forgotten(frame, results, now)
        self.complete(frame, results)

    def _session_answered(
        self,
        call: CommandBatch | OpenSessionCall | KeepAliveCall,
        member: PeerId,
        answer: Answer,
        reply: sessions.SessionAnswer,
        now: float,
    ) -> None:
        match call, reply:
            case OpenSessionCall(), sessions.SessionOpened() as opened:
                self._registration.opened(opened, now)
                self._outbox.remove(call)
            case KeepAliveCall(), sessions.SessionOk():
                self._registration.renewed(call, now)
                self._outbox.remove(call)
            case CommandBatch(), sessions.UnknownSession():
                self._attempts.refused(answer.request)  # this attempt had no effect
                self.retry(call, now)  # first, so that `_session_ended` finds it in the queue
                self._session_ended(call.session, now)
            case KeepAliveCall(), sessions.UnknownSession():
                self._session_ended(call.session, now)
            case _, sessions.SessionTableFull(message):
                self._reject(member, answer, RefusalCode.OVERLOADED, message, now)
                if isinstance(call, CommandBatch) and not call.session.ended:
                    finish_overdue(call.session, now - self._settings.attempt_timeout_s)
                    self.renew()  # allows the group to forget answered commands
            case _, sessions.InvalidCommand(message):
                self._reject(member, answer, RefusalCode.INVALID, message, now)
            case _:
                self._fail(call, outcome.unreadable_reply_error(call), now)

    def renew(self) -> None:
        """Keep the session alive, and allow the group to forget answered commands."""
        renewal = self._registration.renew()
        if renewal is not None:
            self._outbox.wait(renewal)

    def _session_ended(self, session: Session, now: float) -> None:
        """The group no longer has `session`: end its frames, or move their operations to the next.

        Frames with an attempt in progress wait for its answer, which decides their outcome.
        """
        renewal = self._registration.ended(session)
        if renewal is not None:
            self._outbox.remove(renewal)
        for frame in self._outbox.waiting_frames():
            if frame.session is session:
                self._end_with_session(frame, now)

    def _awaits_other_attempts(
        self, frame: CommandBatch, answer: Answer, results: Sequence[Any], now: float
    ) -> bool:
        """Let the forgotten operations wait, if other answers may show that they had no effect."""
        if not 1 < frame.unresolved == len(frame.requests):
            return False
        for pending, result in zip(frame.operations, results, strict=False):
            if result != commands.FORGOTTEN and pending.done is not None:
                if result == commands.DOUBTFUL:
                    self._seen.note_error(result := outcome.session_expired_error())
                frame.live -= 1
                self._pending_ops.finish(pending, result)
        self._attempts.refused(answer.request)
        if not frame.live:
            self._outbox.remove(frame)
        if not frame.session.ended:
            self._session_ended(frame.session, now)
        return True

    def _requeue_forgotten(
        self, frame: CommandBatch, results: Sequence[Any], now: float
    ) -> Sequence[Any]:
        """End the session, because the group cannot tell whether some operations are repeated.

        If no other attempt of the frame can have had an effect, they join a frame of the next
        session. Returns the results of the others.
        """
        if frame.unresolved == 1:
            undone = [result == commands.FORGOTTEN for result in results]
            self._pending_ops.requeue(frame, undone)
            results = [result for result in results if result != commands.FORGOTTEN]
        if not frame.session.ended:
            self._session_ended(frame.session, now)
        expired = outcome.session_expired_error()
        self._seen.note_error(expired)
        forgotten = commands.FORGOTTEN, commands.DOUBTFUL
        return [expired if result in forgotten else result for result in results]

    def _end_with_session(self, frame: CommandBatch, now: float) -> None:
        """Stop retrying `frame`, whose session has ended.

        Without a log, a mere erasure ends sessions, and slow attempts often overlap. So if all that
        may have had an effect can still be answered, their answers decide.
        """
        if frame.unresolved == 0:
            self._outbox.remove(frame)
            self._pending_ops.requeue_all(frame)
        elif self._routing.has_log or frame.unresolved > len(frame.requests):
            self._fail(frame, outcome.session_expired_error(), now)


def _is_failed(results: Sequence[Any]) -> bool:
    """Whether the only result is a refusal."""
    if len(results) != 1:
        return False
    [result] = results
    return isinstance(result.result if isinstance(result, StaleResult) else result, commands.Failed)
