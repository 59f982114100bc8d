"""A query of a user's object is sent at most twice after it may have begun."""

from functools import partial
from typing import Any

import msgspec
import pytest

from raycons import errors
from raycons.runtime.client.requests.follower_reads import SESSION
from raycons.runtime.member.protocol import Answer, Read, ReadLevel, RefusalCode
from raycons.runtime.state_machines.kv.commands import Range, RangeDone
from raycons.runtime.state_machines.kv.objects import CallOutcome, ObjectQuery, Query

from .driver import FAR, Driver, encode

FIRST, RETRY = Query("report", b""), Query("report", b"", is_retry=True)
OUTCOME = CallOutcome(9, 1, 0)


@pytest.fixture
def driver() -> Driver:
    made = Driver()
    made.open()
    return made


def ask(driver: Driver, query: Any = FIRST, level: Any = ReadLevel.LINEARIZABLE) -> Any:
    return driver.core.read(query, level, FAR, partial(driver.results.__setitem__, "query"))


def asked(message: Read) -> list[Any]:
    return msgspec.msgpack.decode(message.payload, type=list[Range | ObjectQuery])


def reads_during(driver: Driver, seconds: float) -> list[tuple[int, Read]]:
    sent = [each for _ in range(int(seconds * 10)) for each in driver.tick(0.1)]
    return [(member, message) for member, message in sent if type(message) is Read]


def test_a_deadly_query_reaches_two_members_and_its_neighbor_is_answered(driver: Driver) -> None:
    ask(driver)
    driver.get("key")
    for member, expected in (1, FIRST), (2, RETRY):
        [(to, message)] = driver.turn()
        assert (to, asked(message)) == (member, [expected, Range(b"key")])
        driver.lose(member)
        driver.lead(member + 1, term=member + 1)
    [(to, message)] = reads_during(driver, 0.5)
    assert (to, asked(message)) == (3, [Range(b"key")])
    driver.answer(3, message)
    assert type(driver.results["key"]) is RangeDone
    assert type(driver.results["query"]) is errors.Unavailable
    assert "the query report was sent twice" in str(driver.results["query"])


@pytest.mark.parametrize("level", [ReadLevel.LINEARIZABLE, ReadLevel.STALE, SESSION])
def test_a_slow_query_runs_on_two_members_and_either_may_answer(driver: Driver, level: Any) -> None:
    ask(driver, level=level)
    driver.get("key", level=level)
    sent = [each for each in reads_during(driver, 30) if type(asked(each[1])[0]) is Query]
    assert [asked(message)[0] for _, message in sent] == [FIRST, RETRY]
    assert sent[0][0] != sent[1][0]
    assert not driver.results
    member, first = sent[0]
    driver.receive(member, Answer(first.request, encode([OUTCOME, RangeDone(9, (), 0, False)])))
    assert [*driver.results] == ["query"]
    assert getattr(driver.results["query"], "result", driver.results["query"]) == OUTCOME


def test_the_only_member_does_not_get_a_slow_query_again(driver: Driver) -> None:
    driver.lose(2)
    driver.lose(3)
    ask(driver)
    assert len(reads_during(driver, 30)) == 1
    driver.connect(2)
    driver.lead(2, term=2)
    [(member, message)] = reads_during(driver, 0.5)
    assert (member, asked(message)) == (2, [RETRY])


def test_a_refusal_is_no_attempt_unless_the_query_has_run(driver: Driver) -> None:
    ask(driver)
    codes = [RefusalCode.NOT_LEADER] * 3 + [RefusalCode.LEADERSHIP_LOST] + [RefusalCode.NOT_LEADER]
    sent = []
    for code in (*codes, RefusalCode.LEADERSHIP_LOST):
        [(member, message)] = reads_during(driver, 0.3)
        sent += asked(message)
        driver.refuse(member, message, code, leader=member % 3 + 1)
    assert sent == [FIRST] * 4 + [RETRY] * 2
    assert not reads_during(driver, 1)
    assert type(driver.results["query"]) is errors.Unavailable


def test_a_cancelled_query_is_not_sent_again_with_its_neighbor(driver: Driver) -> None:
    pending = ask(driver)
    driver.get("key")
    driver.turn()
    driver.core.cancel(pending)
    driver.lose(1)
    driver.lead(2, term=2)
    [(_, message)] = driver.turn()
    assert Query not in map(type, asked(message))
