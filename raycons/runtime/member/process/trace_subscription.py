"""Records a member's events while a tracing tool asks for them through the member's actor."""

from raycons.charts.events import Kind
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.clock import boottime, time_of_day
from raycons.runtime.member.monitoring.trace_recorder import TraceRecorder
from raycons.runtime.member.shell import EngineRunner
from raycons.runtime.member.spec import TraceEvents

EXPIRES_AFTER_S = 10.0  # without a request, recording stops


class TraceSubscription:
    """Starts recording at the first request, and stops it when the requests end.

    Times are wall-clock times, because hosts share no other clock. Only charts depend on them.
    """

    def __init__(self, id: ReplicaId) -> None:
        self._id = id
        self._began_s = time_of_day()
        self._recorder: TraceRecorder | None = None
        self._asked_at = 0.0

    def events(self, shell: EngineRunner | None, most_messages: int, *, anew: bool) -> TraceEvents:
        """The events since the last call; the first call, or `anew`, begins with the current state.

        `shell` is None while the member does not serve. `most_messages` limits the next answer.
        """
        self._asked_at = boottime()
        if shell is None:
            return TraceEvents(self._began_s, ())
        status = shell.engine.status(self._asked_at)
        if self._recorder is None or anew:
            self._recorder = TraceRecorder(self._id, time_of_day)
            self._recorder.role_changed(status["role"], status["term"], "")
            shell.set_recorder(self._recorder)
        self._recorder.committed(status.get("commit", 0))
        return TraceEvents(self._began_s, tuple(self._recorder.take(most_messages)))

    def expire(self, shell: EngineRunner) -> None:
        """Stop recording if there were no requests for a while; called about once a second."""
        if self._recorder is not None and boottime() - self._asked_at > EXPIRES_AFTER_S:
            self._recorder = None
            shell.set_recorder(None)

    def note(self, kind: Kind, text: str) -> None:
        """Record an event, if a trace is running."""
        if self._recorder is not None:
            self._recorder.note(kind, text)
