"""The client core with a group that has no leader, and keeps sessions only for a while."""

from typing import Any

import msgspec
import pytest

from raycons import errors
from raycons.runtime.client.requests.outcome import failure_to_exception as error_of
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import NO_LOG, LeaderHint, RefusalCode, Submit
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.sessions import commands as sessions

from .driver import SESSION, Driver, command, encode, operations


def opened() -> Driver:
    driver = Driver()
    driver.connect(1, 2, 3)
    driver.lead(2, term=0, version=NO_LOG)  # "I serve", says each of them
    for member in (1, 3):
        driver.lead(member, term=0, version=NO_LOG)
    driver.put("opener")
    [(member, opening)] = driver.turn()
    assert member == 2
    driver.answer(member, opening)
    [(member, frame)] = driver.turn()
    driver.answer(member, frame)
    driver.results.clear()
    return driver


def tell(driver: Driver, message: Submit, *results: commands.Result) -> None:
    body = msgspec.Raw(encode(results))
    driver.reply(2, message, sessions.Executed(body))


def test_a_client_stays_with_the_member_that_serves_it() -> None:
    driver = opened()
    driver.put("a")
    [(member, _)] = driver.turn()
    assert member == 2
    driver.lead(3, term=0)  # it was restarted, say
    assert driver.turn() == []


def test_all_calls_move_once_two_members_have_lost_the_one_in_use() -> None:
    driver = opened()
    for key in "ab":
        driver.put(key)
        driver.turn()
    for peer in (1, 2):  # member 3 may be cut off itself
        driver.core.received(3, LeaderHint(0, 3, (), NO_LOG, lost=peer), driver.now)
    assert driver.turn() == []
    driver.core.received(1, LeaderHint(0, 1, (), NO_LOG, lost=2), driver.now)
    assert [member for member, _ in driver.turn()] == [1, 1]


def test_a_late_report_of_a_loss_sends_no_write_to_a_second_proposer() -> None:
    driver = opened()
    driver.put("a")
    driver.turn()
    driver.lose(2)
    [(probed, _)] = driver.turn()
    (other,) = {1, 3} - {probed}
    driver.core.received(other, LeaderHint(0, other, (), NO_LOG, lost=2), driver.now)
    assert driver.turn() == []


def test_a_write_moves_once_the_member_that_it_probes_is_reported_lost() -> None:
    driver = opened()
    driver.put("a")
    driver.turn()
    [(probed, _)] = driver.tick(after=0.31)  # member 2 is silent
    (other,) = {1, 3} - {probed}
    driver.core.received(other, LeaderHint(0, other, (), NO_LOG, lost=probed), driver.now)
    assert [member for member, _ in driver.turn()] == [other]


def test_the_client_changes_members_after_a_loss_or_a_redirect() -> None:
    driver = opened()
    driver.put("a")
    [(_, frame)] = driver.turn()
    driver.lose(2)
    [(member, again)] = driver.turn()
    assert member == 3
    assert (command(again).number, operations(again)) == (command(frame).number, operations(frame))
    driver.refuse(3, again, RefusalCode.NOT_LEADER)
    [(member, _)] = driver.tick(after=1.0)
    assert member == 1


def test_the_client_changes_members_if_its_member_cannot_serve() -> None:
    driver = opened()
    driver.put("a")
    asked = []
    for _ in range(3):
        [(member, frame)] = driver.tick(after=1.0)
        driver.refuse(member, frame, RefusalCode.UNAVAILABLE)
        asked.append(member)
    assert asked == [2, 3, 1]


def test_another_member_is_asked_soon_when_the_one_that_serves_is_silent() -> None:
    driver = opened()
    silence = ClientSettings().silence_s
    driver.put("a")
    driver.put("b")
    [(_, frame)] = driver.turn()
    assert driver.tick(after=0.9 * silence) == []
    [(member, again)] = driver.tick(after=0.2 * silence)
    assert member == 3
    assert (command(again).number, operations(again)) == (command(frame).number, operations(frame))
    driver.reply(2, frame, sessions.Executed(msgspec.Raw(encode([commands.PutDone(5)] * 2))))
    assert driver.results["a"] == commands.PutDone(5)  # a late answer is as good


def test_a_member_that_answers_other_calls_is_not_silent() -> None:
    driver = opened()
    driver.put("slow")
    driver.turn()
    for name in "abcdef":
        driver.put(name)
        [(member, frame)] = driver.turn()
        assert member == 2
        assert driver.tick(after=0.5 * ClientSettings().silence_s) == []
        driver.answer(2, frame)


def test_a_member_that_is_silent_is_left_however_short_callers_wait() -> None:
    driver = opened()
    asked: list[int] = []
    for number in range(30):
        driver.put(f"a{number}", deadline=driver.now + 0.1)
        asked += [member for member, message in driver.turn() if isinstance(message, Submit)]
        driver.tick(after=0.15)
    patience = ClientSettings().silence_s / 0.15
    assert set(asked[: int(patience)]) == {2}
    assert {1, 3} & set(asked[int(patience) :])


def test_a_command_sent_once_moves_from_a_forgotten_session_to_a_new_one() -> None:
    driver = opened()
    for name in ("a", "b", "c"):
        driver.put(name)
    [(_, frame)] = driver.turn()
    tell(driver, frame, commands.PutDone(5), commands.FORGOTTEN, commands.PutDone(6))
    assert driver.results == {"a": commands.PutDone(5), "c": commands.PutDone(6)}
    [(_, opening)] = driver.turn()
    driver.reply(2, opening, sessions.SessionOpened(SESSION + 1, 60.0))
    [(_, again)] = driver.turn()
    assert (command(again).session, command(again).number) == (SESSION + 1, 1)
    assert [operation.key for operation in operations(again)] == [b"b"]
    tell(driver, again, commands.PutDone(7))
    assert driver.results["b"] == commands.PutDone(7)


def test_a_command_sent_twice_in_a_forgotten_session_has_an_unknown_outcome() -> None:
    driver = opened()
    driver.put("a")
    driver.put("b")
    [(_, frame)] = driver.turn()
    driver.refuse(2, frame, RefusalCode.LEADERSHIP_LOST)
    again: list[tuple[int, Any]] = driver.tick(after=1.0)
    [(member, message)] = again
    tell_from(driver, member, message, commands.PutDone(5), commands.FORGOTTEN)
    assert driver.results["a"] == commands.PutDone(5)
    assert isinstance(driver.results["b"], errors.SessionExpired)
    driver.put("c")
    [(_, opening)] = driver.turn()
    assert isinstance(command(opening), sessions.OpenSession)


def test_an_attempt_that_may_have_been_applied_has_an_unknown_outcome() -> None:
    driver = opened()
    driver.put("a")
    driver.put("b")
    [(_, frame)] = driver.turn()
    tell(driver, frame, commands.DOUBTFUL, commands.FORGOTTEN)
    assert isinstance(driver.results["a"], errors.SessionExpired)
    [(_, opening)] = driver.turn()
    driver.reply(2, opening, sessions.SessionOpened(SESSION + 1, 60.0))
    [(_, again)] = driver.turn()
    assert [operation.key for operation in operations(again)] == [b"b"]


def sent_twice(*names: str) -> tuple[Driver, Submit, Submit]:
    """A frame with attempts at members 2 and 3."""
    driver = opened()
    for name in names:
        driver.put(name, deadline=driver.now + 60)
    [(_, first)] = driver.turn()
    [(_, second)] = driver.tick(after=0.31)
    return driver, first, second


def test_an_operation_moves_to_a_new_session_only_if_every_attempt_was_refused() -> None:
    driver, first, second = sent_twice("a", "b", "c", "d", "e")
    done, forgotten, doubtful = commands.PutDone(5), commands.FORGOTTEN, commands.DOUBTFUL
    tell_from(driver, 3, second, done, forgotten, doubtful, forgotten, forgotten)
    assert [*driver.results] == ["a", "c"] and driver.turn() == []
    tell_from(driver, 2, first, forgotten, done, forgotten, doubtful, forgotten)
    assert driver.results["a"] == driver.results["b"] == done
    assert {type(driver.results[name]) for name in "cd"} == {errors.SessionExpired}
    [(member, opening)] = driver.turn()
    driver.reply(member, opening, sessions.SessionOpened(SESSION + 1, 60.0))
    [(_, again)] = driver.turn()
    assert [operation.key for operation in operations(again)] == [b"e"]


@pytest.mark.parametrize("is_lost", [True, False])
def test_an_attempt_that_is_never_answered_leaves_the_outcome_unknown(is_lost: bool) -> None:
    driver, _, second = sent_twice("a")
    tell_from(driver, 3, second, commands.FORGOTTEN)
    if is_lost:
        driver.lose(2)
    assert driver.tick(after=0 if is_lost else 61) == []
    assert isinstance(driver.results["a"], errors.OutcomeUnknown)


def tell_from(driver: Driver, member: int, message: Submit, *results: commands.Result) -> None:
    driver.reply(member, message, sessions.Executed(msgspec.Raw(encode(results))))


def test_an_unsupported_operation_is_refused_by_name() -> None:
    failed = commands.Failed(commands.FailureCode.UNSUPPORTED, 0, "a transaction is not possible")
    error = error_of(failed)
    assert isinstance(error, errors.Unsupported)
    assert isinstance(error, errors.Refused)
    assert "a transaction" in str(error)


def test_a_lost_answer_does_not_drive_the_client_from_a_serving_member() -> None:
    driver = Driver()
    driver.connect(1, 2, 3)
    driver.lead(2, term=0)
    driver.put("a")
    patience = ClientSettings().attempt_timeout_s
    assert [member for member, _ in driver.turn()] == [2]
    assert [member for member, _ in driver.tick(after=1.1 * patience)] == [3]  # 2 was silent
    driver.get("b")
    assert [member for member, _ in driver.tick(after=0.1 * patience)] == [1]
    driver.get("c")
    [(member, question)] = driver.tick(after=0.1 * patience)
    assert member == 2
    driver.answer(2, question)
    # Now 3 and 1 are.
    assert [member for member, _ in driver.tick(after=1.1 * patience)] == [2, 2]


def test_a_write_that_searched_at_a_silent_replica_moves_once_another_replica_answers() -> None:
    driver = opened()
    for member in (1, 2, 3):
        driver.lead(member, term=0)  # replicas of a log
    driver.lose(1)
    for key in "ab":
        driver.put(key)
        driver.turn()
    give_up_at = driver.now + ClientSettings().attempt_timeout_s
    searches: dict[int, Submit] = {}
    while len(searches) < 2:
        driver.now = driver.core.next_deadline()
        assert driver.now < give_up_at
        driver.core.tick(driver.now)
        searches |= {to: it for to, it in driver.turn() if type(it) is Submit}
    driver.answer(3, searches[3])
    assert [(to, it.payload) for to, it in driver.turn() if type(it) is Submit] == [
        (3, searches[2].payload)
    ]
