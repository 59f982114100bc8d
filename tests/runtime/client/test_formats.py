"""Operations that members of the first release cannot decode are sent only to upgraded groups."""

from typing import Any

import msgspec
import pytest

from raycons.errors import Unsupported
from raycons.runtime.member.protocol import AWAITED, NO_LOG, Read, Submit
from raycons.runtime.state_machines.kv import formats
from raycons.runtime.state_machines.kv.coordination import (
    FencedWrite,
    GetChanges,
    GrantLease,
    Increment,
)
from raycons.runtime.state_machines.kv.formats import AnyOperations

from .driver import FAR, Driver, command


@pytest.fixture
def driver() -> Driver:
    driver = Driver()
    driver.open()
    return driver


def add(driver: Driver) -> None:
    driver.core.submit(Increment(b"n", 1), FAR, lambda result: told(driver, "add", result))


def ask(driver: Driver) -> None:
    driver.core.ask(GetChanges(b"n", None, 0), FAR, lambda result: told(driver, "ask", result))


def told(driver: Driver, name: str, result: Any) -> None:
    assert name not in driver.results
    driver.results[name] = result


def test_a_counter_has_a_frame_of_its_own(driver: Driver) -> None:
    driver.put("a")
    add(driver)
    ask(driver)
    sent = [message for _, message in driver.turn()]
    assert [type(message) for message in sent] == [Submit, Submit, Read]
    assert sent[2].level == AWAITED
    body = command(sent[1]).body
    assert msgspec.msgpack.decode(body, type=AnyOperations) == (Increment(b"n", 1),)


@pytest.mark.parametrize(
    ("version", "reason"),
    [(1, "still has format 1"), (NO_LOG, "CASPaxos has no log")],
)
def test_an_operation_is_not_sent_to_a_group_with_an_older_format(
    version: int, reason: str
) -> None:
    driver = Driver()
    driver.connect(1, 2)
    add(driver)
    ask(driver)
    assert driver.turn() == []
    assert driver.core.next_deadline() > driver.now  # nobody has said what the group takes
    driver.lead(1, version=version)
    assert driver.turn() == []
    for result in (driver.results["add"], driver.results["ask"]):
        assert isinstance(result, Unsupported)
        assert reason in str(result)


def test_a_waiting_operation_is_sent_once_the_group_is_upgraded() -> None:
    driver = Driver()
    driver.connect(1)
    driver.lead(1, version=1)
    driver.lead(1, version=2)
    ask(driver)
    [(_, message)] = driver.turn()
    assert isinstance(message, Read)


def test_an_operation_of_a_later_format_waits_for_that_format(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(formats._FIRST_FORMATS, Increment, 3)
    driver = Driver()
    driver.open(version=2)
    driver.core.submit(
        FencedWrite((), Increment(b"n", 1)), FAR, lambda result: told(driver, "held", result)
    )
    add(driver)
    driver.core.submit(GrantLease(1), FAR, lambda result: told(driver, "grant", result))
    [(_, message)] = driver.turn()
    assert msgspec.msgpack.decode(command(message).body, type=AnyOperations) == (GrantLease(1),)
    for result in (driver.results["held"], driver.results["add"]):
        assert isinstance(result, Unsupported)
        assert "still has format 2, which lacks this operation" in str(result)
    driver.lead(1, version=3)
    driver.results.clear()
    add(driver)
    assert len(driver.turn()) == 1
