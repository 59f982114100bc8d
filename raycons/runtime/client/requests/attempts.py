"""Attempts: which call was sent to which member, under which request id, with which timeout."""

import msgspec

from raycons.runtime.client.requests.calls import Call, RequestId
from raycons.runtime.client.requests.deadlines import DeadlineBuckets
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.transport.contract import PeerId
from raycons.util.backoff import doubled


class InFlightAttempts:
    """The attempts that may still be answered. A call can have several, at several members."""

    def __init__(self, settings: ClientSettings) -> None:
        self._settings = settings
        self._calls: dict[RequestId, Call] = {}
        self.sent_at: dict[RequestId, float] = {}
        self.next_request = 1
        self._timeouts = DeadlineBuckets[Call](settings.deadline_grain_s)
        self.next_deadline = self._timeouts.next  # when the next attempt times out
        self.find = self._calls.get  # the call of an attempt; None if its answer no longer matters

    def begin(self, call: Call, member: PeerId, now: float, wait_s: float) -> msgspec.Struct:
        """Start another attempt of `call`, which times out after `wait_s`; returns the message to
        send.
        """
        request = self.next_request
        self.next_request += 1
        if call.attempts:
            call.bucket.pop(call, None)
        call.bucket = self._timeouts.add(call, now + wait_s)
        call.latest, call.sent_at = request, now
        call.attempts += 1
        call.unresolved += 1
        call.requests[request] = member
        self._calls[request] = call
        self.sent_at[request] = now
        return call.message(request)

    def extend_timeout(self, call: Call, until: float) -> None:
        """The last attempt, which has just timed out, may still take until then."""
        call.wait_s /= 2
        call.bucket = self._timeouts.add(call, until)

    def refused(self, request: RequestId) -> None:
        """A member refused the attempt, so it had no effect."""
        call = self._calls[request]
        call.unresolved -= 1
        self.unanswered(request)

    def unanswered(self, request: RequestId) -> None:
        """The attempt will get no answer; it may have had an effect."""
        call = self._calls.pop(request)
        del call.requests[request], self.sent_at[request]
        if request == call.latest:
            call.bucket.pop(call, None)

    def remove(self, call: Call) -> None:
        """Ignore all answers to `call` from now on."""
        for request in call.requests:
            del self._calls[request], self.sent_at[request]
        call.requests.clear()
        call.bucket.pop(call, None)

    def lost(self, member: PeerId) -> list[Call]:
        """The connection to `member` ended; returns the calls that had an attempt there."""
        touched: dict[Call, None] = {}
        for request, call in [*self._calls.items()]:
            if call.requests[request] == member:
                self.unanswered(request)
                touched[call] = None
        return [*touched]

    def sent_to(self, member: PeerId) -> list[Call]:
        """The calls that need the leader, and whose last attempt went to `member`."""
        return [
            call
            for call in self.all()
            if call.member is None and call.requests.get(call.latest) == member
        ]

    def all(self) -> list[Call]:
        """Every call that waits for an answer, in the order of the first attempts."""
        return [*dict.fromkeys(self._calls.values())]

    def timed_out(self, now: float) -> list[Call]:
        """The calls whose last attempt timed out; doubles the timeout of their next attempt."""
        silent = self._timeouts.expired(now)
        for call in silent:
            call.wait_s = doubled(call.wait_s, self._settings.last_attempt_timeout_s)
        return silent
