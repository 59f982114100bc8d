"""How the outcome of an operation reaches its caller."""

from typing import Any, Protocol, cast

from raycons import errors
from raycons.runtime.client.requests import outcome
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.objects import CallOutcome


class ResultReceiver(Protocol):
    """A future, or something cheaper. It is called within the client, and must not raise."""

    def done(self) -> bool:
        """Whether it wants no outcome any more."""

    def set_result(self, result: Any, /) -> None:
        """The result, which may be a `Failed`."""

    def set_exception(self, error: BaseException, /) -> None:
        """There is no result."""


def complete(recipient: ResultReceiver, result: Any) -> None:
    """Pass on a result or an exception."""
    if not recipient.done():  # its caller may be cancelled, but not have called `cancel` yet
        if isinstance(result, BaseException):
            recipient.set_exception(result)
        else:
            recipient.set_result(result)


def range_result(answer: Any) -> tuple[commands.RangeDone, float]:
    """A read's result, and its age in seconds; raises as `AsyncClient.read` does."""
    result, lag_s = answer if isinstance(answer, StaleResult) else (answer, 0.0)
    if type(result) is commands.Failed:
        raise outcome.failure_to_exception(result)
    if not isinstance(result, commands.RangeDone | CallOutcome):
        raise errors.ProtocolMismatch(f"the response to a range is {type(result).__name__}")
    return cast(commands.RangeDone, result), lag_s
