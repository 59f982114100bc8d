"""The steps of a call whose method has a condition: attempt, wait for news, attempt again.

Only an attempt can have an effect, and only the caller makes one. So a caller that has given up or
died takes nothing that comes later.

If members fail during the attempts of a query, it waits until one serves again, and makes a last
attempt, because it may have caused that. Waiting is no attempt, and any answer starts from scratch.
"""

import asyncio
import contextlib
import math
import secrets
import time
from typing import NamedTuple

from msgspec.structs import replace

from raycons.errors import Overloaded, RayconsError, Unavailable
from raycons.features.state_machine.remote import (
    PAUSE_S,
    ConditionIsFalse,
    PlainCall,
    RemoteClass,
    Steps,
    Timed,
)
from raycons.runtime.client import long_waits
from raycons.runtime.client.requests.query_retries import HARMLESS
from raycons.runtime.client.shell import MAX_TIMEOUT_S, QUESTION_S, AsyncClient
from raycons.runtime.objects.outcomes import MemberTraceback
from raycons.runtime.state_machines.kv.objects import (
    RETRIED,
    AwaitCondition,
    Call,
    CallOutcome,
    Query,
    Status,
    is_waiting,
)
from raycons.util.tasks import ignore_outcome

FOREVER_S = MAX_TIMEOUT_S / 2
FIRST_PAUSE_S = 0.001  # after a query was woken in vain


class Limits(NamedTuple):
    """The times that a handle allows."""

    total_s: float | None  # for the whole call; None: without a limit
    step_s: float  # for a question about the class


def call_when_ready(
    remote: RemoteClass, given: PlainCall, limits: Limits, request: Call | Query | None = None
) -> Steps:
    """The result of the call. `request` is one whose condition has just been false."""
    deadline = time.monotonic() + (limits.total_s or math.inf)
    must_wait, pause_s, has_failed = request is not None, 0.0, False
    while True:
        try:
            request = request or (yield from remote.checked_request(given, limits.step_s))
            assert request is not None
            if must_wait:
                request = yield from _wait(request, deadline, limits, is_retry=has_failed)
            # An attempt gets the whole timeout, so that its outcome is known if the cluster serves.
            must_wait = False
            is_retry = type(request) is Query and request.is_retry
            outcome = yield Timed(request, limits.total_s or FOREVER_S, at_leader=is_retry)
            return (yield from remote.finish(request, outcome, limits.step_s, given))
        except ConditionIsFalse as false:
            request, must_wait, has_failed = false.request, True, False
            if type(request) is Query:  # a follower that lags would disagree with the leader again
                if pause_s:
                    yield pause_s
                pause_s = min(2 * pause_s or FIRST_PAUSE_S, PAUSE_S)
        except (Unavailable, Overloaded) as error:
            is_own = not isinstance(error.__cause__, MemberTraceback)
            if not is_own or time.monotonic() > deadline:
                raise
            if not isinstance(error, TimeoutError):
                is_query = type(request) is Query and not must_wait
                if has_failed or not is_query or isinstance(error, Overloaded):
                    raise
                must_wait = has_failed = True
            yield PAUSE_S


def _wait(request: Call | Query, deadline: float, limits: Limits, *, is_retry: bool) -> Steps:
    """Return the next attempt, once it is worth making. `is_retry`: a member has just failed."""
    method = request.method
    while (left_s := deadline - time.monotonic()) > 0:
        asked = AwaitCondition(secrets.randbits(63), method, request.arguments, request.keywords)
        try:
            outcome = yield Timed(HARMLESS if is_retry else asked, min(left_s, QUESTION_S))
        except TimeoutError:
            continue
        if outcome.value == RETRIED:
            # The condition is the user's code, too, and may have killed the member, so the question
            # is not repeated. But an attempt during an outage would be in flight until that ends.
            is_retry = True
        elif outcome.status is Status.BUSY:
            yield PAUSE_S
        elif outcome.status is not Status.REFUSED:
            return replace(request, is_retry=is_retry) if type(request) is Query else request
        elif not is_waiting(outcome):
            raise Overloaded(f"{method} cannot wait, because {outcome.text}; nothing was done")
    raise Unavailable.timed_out(
        f"{method} has waited {limits.total_s:g} s for its condition; nothing was done"
    )


async def await_condition(
    client: AsyncClient, asked: AwaitCondition, timeout_s: float | None
) -> CallOutcome:
    """The leader's answer. If the caller gives up first, the leader is told."""
    try:
        with client.outside_window(asked), long_waits.awaiting():
            outcome: CallOutcome = await client.ask(asked, timeout_s)
        return outcome
    except asyncio.CancelledError, TimeoutError:
        with contextlib.suppress(RayconsError):
            ignore_outcome(client.begin_question(AwaitCondition(asked.id), 1.0).done)
        raise
