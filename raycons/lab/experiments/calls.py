"""The record of the clients' operations."""

from collections.abc import Iterable

import msgspec

from raycons.errors import OutcomeUnknown
from raycons.runtime.client.requests.follower_reads import SESSION, StalenessBound
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv import objects
from raycons.verify.history import Operation

Period = tuple[float, float]  # its start and its end

LEVELS: dict[str, ReadLevel | StalenessBound] = {
    "linearizable": ReadLevel.LINEARIZABLE,
    "session": SESSION,
    "stale": ReadLevel.STALE,
}


class Call(msgspec.Struct, gc=False, array_like=True):
    """One operation of a client. Saved experiments contain these, so only append fields."""

    client: int  # from 0
    start_s: float  # in an open loop, when it was due
    op: str  # "get", "put", "append" or "cas"; with a user's class, "call" or "query"
    key: str  # or the method
    value: str | None = None
    old: str | None = None  # the value that a swap expects
    read_level: str = "linearizable"
    end_s: float | None = None  # None: it is in progress
    answer: bool | str | None = None  # of a method, the name of its exception, or "waiting"
    error: str | None = None  # the name of the exception
    had_no_effect: bool = False  # the error guarantees this

    @property
    def is_write(self) -> bool:
        return self.op not in ("get", "query")

    @property
    def level(self) -> ReadLevel | StalenessBound:
        return LEVELS[self.read_level]

    @property
    def ok(self) -> bool:
        """Whether the cluster has answered it."""
        return self.end_s is not None and self.error is None

    def finish(self, outcome: bool | str | Exception | None, now: float) -> None:
        """Record its answer or its error."""
        if isinstance(outcome, Exception):
            self.error = type(outcome).__name__
            self.had_no_effect = not isinstance(outcome, OutcomeUnknown)
        else:
            self.answer = outcome
        self.end_s = now  # last, because another thread may read the call

    def as_of(self, now: float) -> Call:
        """Itself if it had ended by then, or else a copy without the outcome."""
        if self.end_s is not None and self.end_s <= now:
            return self
        return msgspec.structs.replace(
            self, end_s=None, answer=None, error=None, had_no_effect=False
        )

    def for_saving(self) -> Call:
        """Without the fields of a subclass."""
        return Call(*msgspec.structs.astuple(self)[: len(Call.__struct_fields__)])


class MethodCall(Call, gc=False, kw_only=True):
    """An operation on a user's object, with the pickles that only a running experiment keeps."""

    request: (
        objects.Call | objects.Query | objects.Install | objects.RunTimer | objects.AwaitCondition
    )
    outcome: objects.CallOutcome | None = None
    has_waited: bool = False  # it is a later attempt of a call whose condition was false


def history_of(calls: Iterable[Call]) -> list[Operation]:
    """The operations for the checker, without those that certainly had no effect."""
    return [
        Operation(
            call.client,
            call.op,
            call.key,
            round(call.start_s * 1e9),
            round(call.end_s * 1e9) if call.end_s is not None and call.ok else None,
            call.value,
            call.old,
            call.answer,
        )
        for call in calls
        if call.ok or (call.is_write and not call.had_no_effect)
    ]
