"""The requests that a waiting call makes."""

from typing import Any

import pytest

from raycons.errors import Unavailable
from raycons.features.state_machine.remote import PAUSE_S, RemoteClass, Steps
from raycons.features.state_machine.waiting import Limits, call_when_ready
from raycons.runtime.client.requests.query_retries import TRY_AGAIN
from raycons.runtime.state_machines.kv.objects import (
    WAITING,
    AwaitCondition,
    Call,
    CallOutcome,
    FetchResult,
    Query,
    Status,
)

WOKEN = CallOutcome(0, 0, 0)
FALSE = CallOutcome(0, 0, 0, WAITING, status=Status.REFUSED)


def waiting(request: Call | Query) -> Any:
    steps: Steps = call_when_ready(RemoteClass(), ("go", (), {}, 100), Limits(None, 10), request)
    assert type(next(steps).request) is AwaitCondition  # type: ignore[union-attr]
    return steps


@pytest.mark.parametrize(
    ("request_", "attempt"),
    [(Call("go", b""), Call("go", b"")), (Query("go", b""), Query("go", b"", is_retry=True))],
)
def test_no_attempt_is_in_flight_during_an_outage(request_: Any, attempt: Any) -> None:
    steps = waiting(request_)
    assert type(steps.send(TRY_AGAIN).request) is FetchResult
    assert type(steps.throw(Unavailable.timed_out("no leader")).request) is FetchResult
    assert steps.send(CallOutcome(0, 0, 0, status=Status.BUSY)) == PAUSE_S
    assert type(next(steps).request) is FetchResult
    timed = steps.send(CallOutcome(0, 0, 0, status=Status.RESULT_LOST))
    assert (timed.request, timed.at_leader) == (attempt, type(attempt) is Query)


def test_waiting_is_no_attempt_of_a_query() -> None:
    failed = Unavailable("the query was sent twice")
    steps = waiting(Query("go", b""))
    steps.send(TRY_AGAIN)
    for is_answered in (True, True, False):
        assert steps.send(WOKEN).request.is_retry
        assert steps.throw(failed) == PAUSE_S
        assert type(next(steps).request) is FetchResult
        assert steps.send(WOKEN).request.is_retry
        if is_answered:
            if type(steps.send(FALSE)) is float:
                next(steps)
            steps.send(TRY_AGAIN)
    with pytest.raises(Unavailable, match="twice"):
        steps.throw(failed)


def test_a_query_backs_off_while_its_follower_lags() -> None:
    steps, pauses = waiting(Query("go", b"")), []
    for _ in range(20):
        assert type(steps.send(WOKEN).request) is Query
        if type(step := steps.send(FALSE)) is float:
            pauses.append(step)
            next(steps)
    assert (len(pauses), pauses[0], pauses[-1]) == (19, 0.001, PAUSE_S)
