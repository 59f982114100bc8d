"""An operation that is alone skips the client's queues, and nobody can tell."""

from random import Random
from typing import Any

import pytest
from msgspec import Raw

from raycons import errors
from raycons.runtime.client.requests.attempts import InFlightAttempts
from raycons.runtime.client.requests.fast_path import FastPath
from raycons.runtime.client.requests.pending import PendingOperations
from raycons.runtime.member.protocol import RefusalCode
from raycons.runtime.state_machines.kv import commands, coordination, objects
from raycons.runtime.state_machines.sessions.commands import Executed

from .driver import FAR, Driver, command, encode, operations


@pytest.fixture
def driver() -> Driver:
    """Its next operation takes the fast path."""
    driver = Driver()
    driver.open()
    return driver


@pytest.mark.parametrize(
    "operation",
    [
        commands.Put(b"key", b"value"),
        commands.Range(b"key"),
        coordination.Increment(b"key", 1),
        objects.Call("method", b"", b""),
    ],
    ids=type,
)
def test_it_needs_no_queue_and_no_attempt(
    driver: Driver, operation: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(InFlightAttempts, "begin")
    monkeypatch.delattr(PendingOperations, "batches")
    results: list[Any] = []
    for count in range(1, 4):
        if type(operation) is commands.Range:
            driver.get(f"get{count}")
        else:
            driver.core.submit(operation, FAR, results.append)
        [(member, message)] = driver.turn()
        assert driver.core.in_flight == 1
        if type(operation) is commands.Range:
            driver.answer(member, message)
        else:
            driver.reply(member, message, Executed(Raw(encode([commands.PutDone(count)]))))
        assert len(results) + len(driver.results) == count
    assert not driver.core.in_flight


def test_the_operations_of_a_turn_still_share_a_frame_in_their_order(driver: Driver) -> None:
    names = [f"put{number}" for number in range(100)]
    for name in names:
        driver.put(name)
    [(_, frame)] = driver.turn()
    assert [put.key.decode() for put in operations(frame)] == names


def test_a_retry_has_the_same_number_and_the_first_attempt_counts(driver: Driver) -> None:
    driver.put("put", driver.now + 5)
    [(member, first)] = driver.turn()
    [(member, second)] = driver.tick(driver.core.next_deadline() - driver.now + 0.02)
    assert command(second) == command(first)
    driver.refuse(member, second, RefusalCode.NOT_LEADER)
    driver.tick(5)
    assert isinstance(driver.results["put"], errors.OutcomeUnknown)


def test_a_late_answer_does_not_reach_the_next_caller(driver: Driver) -> None:
    driver.put("first")
    [(member, first)] = driver.turn()
    driver.answer(member, first)
    cancelled = driver.put("cancelled")
    [(member, second)] = driver.turn()
    driver.core.cancel(cancelled)
    driver.turn()
    driver.put("next")
    driver.turn()
    driver.answer(member, first)
    driver.answer(member, second)
    assert [*driver.results] == ["first"]


def transcript(seed: int) -> list[Any]:
    """All messages and outcomes of a client whose operations are mostly alone and answered."""
    random, driver = Random(seed), Driver()
    driver.open()
    seen: list[Any] = []
    unanswered: list[tuple[int, Any]] = []
    pending, term = None, 1
    for step in range(400):
        event = random.random()
        if event < (0.05 if driver.core.in_flight else 0.8):
            begin = random.choice([driver.put, driver.get])
            pending = begin(f"key{step}", driver.now + random.choice([0.05, 3.0]))
        elif event < 0.8 and unanswered:
            driver.now += random.choice([0.001, 0.6])
            driver.answer(*unanswered.pop(0))
        elif event < 0.84 and unanswered:
            code = random.choice([RefusalCode.NOT_LEADER, RefusalCode.LEADERSHIP_LOST])
            driver.refuse(*unanswered.pop(0), code, random.randrange(4))
        elif event < 0.87 and pending is not None:
            driver.core.cancel(pending)
        elif event < 0.9:
            driver.lose(member := random.randint(1, 3))
            driver.connect(member)
            driver.lead(random.randint(1, 3), term := term + 1)
        else:
            driver.now += random.choice([0.01, 0.2, 1.1])
            driver.core.tick(driver.now)
        if random.random() < 0.8:
            unanswered += (sent := driver.turn())
            seen += sent
        seen.append((len(driver.results), driver.core.seen.position))
    return [*seen, *map(repr, driver.results.items())]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_it_changes_no_message_and_no_outcome(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    answered, answers = FastPath.answered, []

    def count(*arguments: Any) -> bool:
        answers.append(answered(*arguments))
        return answers[-1]

    monkeypatch.setattr(FastPath, "answered", count)
    fast = transcript(seed)
    assert sum(answers) > 10
    monkeypatch.setattr(FastPath, "open", lambda *_: None)
    assert fast == transcript(seed)
