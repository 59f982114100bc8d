"""Session reads in the client's core: what they must include, and which member is asked."""

from typing import Any

import pytest
from msgspec import Raw

from raycons import errors
from raycons.runtime.client.requests.core import StaleResult
from raycons.runtime.client.requests.follower_reads import SESSION, StalenessBound, newest_revision
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import BOUNDED, NO_LOG, Answer, Read, ReadLevel, RefusalCode
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.coordination import (
    ClaimsListed,
    ClaimState,
    DeadLetters,
    GetQueueLengths,
    LeasesRenewed,
    QueueLengths,
)
from raycons.runtime.state_machines.sessions import commands as sessions
from tests.runtime.client.driver import Driver, encode

ADDRESSES = {1: ("far", 1), 2: ("far", 2), 3: ("far", 3)}


@pytest.fixture
def driver() -> Driver:
    """Connected to three members, of which 1 leads, with a session."""
    driver = Driver()
    driver.connect(1, 2, 3)
    driver.lead(1)
    driver.open()
    driver.now += 1.0  # the followers have what it wrote
    return driver


def read(driver: Driver, name: str, bound: StalenessBound = SESSION) -> tuple[int, Read]:
    driver.get(name, deadline=driver.now + 5, level=bound)
    [(member, message)] = driver.turn()
    assert isinstance(message, Read)
    return member, message


def answer(driver: Driver, member: int, message: Read, revision: int) -> None:
    result = commands.RangeDone(revision, (), 0, False)
    driver.receive(member, Answer(message.request, encode((result,)), 0.25))


def test_a_session_read_goes_to_a_follower_and_carries_what_was_seen(driver: Driver) -> None:
    member, first = read(driver, "a")
    assert (first.level, first.revision, first.max_lag_s) == (BOUNDED, 1, None)
    assert member in (2, 3)
    answer(driver, member, first, 40)
    assert driver.results["a"] == StaleResult(commands.RangeDone(40, (), 0, False), 0.25)
    again, second = read(driver, "b")
    assert (again, second.revision) == (member, 40)


def test_a_write_is_seen_by_the_next_session_read(driver: Driver) -> None:
    driver.put("a")
    [(leader, write)] = driver.turn()
    driver.answer(leader, write)
    done = driver.results["a"]
    assert isinstance(done, commands.PutDone)
    assert read(driver, "b")[1].revision == done.revision > 0


def test_right_after_a_write_the_leader_is_asked(driver: Driver) -> None:
    nearest, message = read(driver, "a")
    answer(driver, nearest, message, 30)
    driver.core.seen.observe_revision(31, driver.now)
    leader, message = read(driver, "b")
    assert (leader, message.level) == (1, BOUNDED)  # not linearizable: it need not ask a quorum
    answer(driver, leader, message, 31)
    driver.now += 0.11
    member, message = read(driver, "c")
    assert member == nearest
    answer(driver, nearest, message, 32)
    assert read(driver, "d")[0] == nearest  # which has it, as it told


def test_a_lost_connection_does_not_end_the_session(driver: Driver) -> None:
    member, first = read(driver, "a")
    answer(driver, member, first, 40)
    driver.lose(member)
    other, second = read(driver, "b")
    assert other != member
    assert second.revision == 40


def test_the_leader_is_asked_at_once_if_a_member_is_behind(driver: Driver) -> None:
    member, message = read(driver, "a")
    driver.refuse(member, message, RefusalCode.UNAVAILABLE)
    [(leader, _)] = driver.turn()
    assert leader == 1
    assert read(driver, "b")[0] not in (1, member)  # the third member serves for a while


def test_a_silent_member_is_left_soon(driver: Driver) -> None:
    member, _ = read(driver, "a")
    [(leader, message)] = driver.tick(ClientSettings().read_silence_s + 0.02)
    assert leader == 1 != member
    answer(driver, leader, message, 3)
    assert "a" in driver.results


def test_a_silent_leader_is_left_soon_right_after_a_write(driver: Driver) -> None:
    driver.core.seen.observe_revision(31, driver.now)
    assert read(driver, "a")[0] == 1
    [(other, message)] = driver.tick(ClientSettings().read_silence_s + 0.02)
    assert other != 1
    answer(driver, other, message, 31)
    assert "a" in driver.results


def test_a_long_scan_is_not_soon_repeated_at_another_member(driver: Driver) -> None:
    everything = commands.Range(b"", b"")
    driver.core.read(everything, SESSION, driver.now + 5.0, print)
    assert len(driver.turn()) == 1
    assert not driver.tick(ClientSettings().read_silence_s + 0.02)
    assert len(driver.tick(ClientSettings().silence_s)) == 1


def test_a_busy_member_is_not_silent(driver: Driver) -> None:
    sent = [read(driver, name) for name in "abcd"]
    for member, message in sent[:-1]:  # it takes 60 ms for each
        assert not driver.tick(0.06)
        answer(driver, member, message, 3)
    assert not driver.tick(0.09)
    [(other, _)] = driver.tick(0.03)
    assert other != sent[-1][0]


def test_slow_members_are_not_asked_twice_for_long(driver: Driver) -> None:
    asked = 0
    for name in "abcd":
        member, message = read(driver, name)
        asked += 1 + len(driver.tick(0.12))
        driver.tick(0.05)
        answer(driver, member, message, 3)
        assert name in driver.results
    assert asked == 5


def test_the_only_member_in_reach_is_not_soon_asked_again(driver: Driver) -> None:
    driver.lose(1)
    driver.lose(2)
    assert read(driver, "a")[0] == 3
    assert not driver.tick(0.12)
    assert not driver.tick(0.83)
    assert len(driver.tick(0.07)) == 1  # the request may be lost


def test_a_leader_that_lost_a_request_is_asked_again(driver: Driver) -> None:
    member, message = read(driver, "a")
    asked: list[int] = []
    while asked.count(1) < 2 and len(asked) < 10:
        if member != 1:
            driver.refuse(member, message, RefusalCode.UNAVAILABLE)
        sent = driver.turn()
        while not sent:
            sent = driver.tick(0.05)
        [(member, message)] = sent
        asked.append(member)
    assert len(asked) == 4  # it, and both others before it is due again


def test_one_read_tries_a_silent_member_again(driver: Driver) -> None:
    first, _ = read(driver, "a")
    driver.tick(0.35)
    for name, after_s in (("b", 0.1), ("c", 0.5)):
        driver.now += after_s
        assert read(driver, name)[0] != first
    driver.now += 0.5
    assert read(driver, "d")[0] == first  # after a second,
    assert read(driver, "e")[0] != first  # and others do not wait for it
    driver.tick(0.35)
    driver.now += 1.5
    assert read(driver, "f")[0] != first  # the next time is later
    driver.now += 0.6
    again, message = read(driver, "g")
    assert again == first
    answer(driver, again, message, 3)
    assert read(driver, "h")[0] == first


def test_an_answer_that_is_too_old_is_not_accepted(driver: Driver) -> None:
    driver.core.seen.observe_revision(40, driver.now - 1)
    member, message = read(driver, "a")
    answer(driver, member, message, 39)
    assert "a" not in driver.results
    [(leader, again)] = driver.turn()
    answer(driver, leader, again, 40)
    assert "a" in driver.results


def test_after_an_unknown_outcome_the_next_read_is_linearizable(driver: Driver) -> None:
    driver.put("a", deadline=driver.now + 0.1)
    driver.turn()
    driver.tick(0.2)
    assert isinstance(driver.results["a"], errors.OutcomeUnknown)
    leader, first = read(driver, "b")
    assert (leader, first.level) == (1, ReadLevel.LINEARIZABLE)
    answer(driver, leader, first, 7)
    assert driver.results["b"] == commands.RangeDone(7, (), 0, False)
    assert read(driver, "c")[1].level == BOUNDED


def test_another_client_that_continues_the_session_is_in_doubt_too(driver: Driver) -> None:
    driver.core.seen.observe_revision(40, driver.now)
    driver.put("a")
    driver.turn()
    driver.core.close(driver.now)  # a closed handle can still be passed on
    other = Driver()
    other.open()
    other.core.seen.merge(driver.core.seen.position, other.now)
    leader, first = read(other, "b")
    assert first.level == ReadLevel.LINEARIZABLE
    answer(other, leader, first, 41)
    assert read(other, "c")[1].revision == 41


def test_a_cancelled_write_is_one_of_unknown_outcome(driver: Driver) -> None:
    pending = driver.put("a")
    driver.turn()
    driver.core.cancel(pending)
    assert read(driver, "b")[1].level == ReadLevel.LINEARIZABLE


@pytest.mark.parametrize(
    ("results", "level"),
    [
        (
            (commands.Failed(commands.FailureCode.INVALID, 0, "not a number"),),
            ReadLevel.LINEARIZABLE,
        ),
        ((LeasesRenewed((3,)),), ReadLevel.LINEARIZABLE),  # the keys of lease 3 are gone
        ((ClaimState(0, False),), ReadLevel.LINEARIZABLE),  # somebody else has the lock
        ((ClaimState(0, True),), BOUNDED),
        ((LeasesRenewed(()),), BOUNDED),
        ((commands.PutDone(9),), BOUNDED),
    ],
)
def test_a_session_read_is_no_older_than_an_answer_without_a_revision(
    driver: Driver, results: tuple[Any, ...], level: int
) -> None:
    driver.put("a")
    [(leader, write)] = driver.turn()
    driver.receive(leader, Answer(write.request, encode(sessions.Executed(Raw(encode(results))))))
    assert read(driver, "b")[1].level == level


@pytest.mark.parametrize("reply", [ClaimsListed(0, ()), QueueLengths(()), DeadLetters(())])
def test_a_session_read_is_no_older_than_the_answer_of_a_queue_or_lock(
    driver: Driver, reply: Any
) -> None:
    driver.core.ask(GetQueueLengths(b""), driver.now + 5, lambda result: None)
    [(leader, question)] = driver.turn()
    driver.receive(leader, Answer(question.request, encode((reply,))))
    assert read(driver, "b")[1].level == ReadLevel.LINEARIZABLE


def test_a_read_that_began_before_the_outcome_became_unknown_settles_nothing(
    driver: Driver,
) -> None:
    driver.get("early")
    pending = driver.put("a")
    sent = driver.turn()
    driver.core.cancel(pending)
    [early] = [message for _, message in sent if isinstance(message, Read)]
    answer(driver, 1, early, 7)
    assert read(driver, "b")[1].level == ReadLevel.LINEARIZABLE


@pytest.mark.parametrize("is_alone", [True, False])
def test_a_read_that_failed_settles_nothing(driver: Driver, is_alone: bool) -> None:
    pending = driver.put("a")
    driver.turn()
    driver.core.cancel(pending)
    driver.turn()
    driver.get("old")
    if not is_alone:
        driver.core.tick(driver.now)
    [(leader, old)] = driver.turn()
    compacted = commands.Failed(commands.FailureCode.COMPACTED, 5, "")
    driver.receive(leader, Answer(old.request, encode((compacted,))))
    assert driver.results["old"] == compacted
    assert read(driver, "b")[1].level == ReadLevel.LINEARIZABLE


def test_a_revision_that_was_not_seen_is_read_at_the_leader(driver: Driver) -> None:
    query = commands.Range(b"a", revision=9)
    driver.core.read(query, SESSION, driver.now + 5, lambda result: None)
    [(member, message)] = driver.turn()
    assert (member, message.level) == (1, ReadLevel.LINEARIZABLE)


def test_reads_of_one_limit_share_a_frame(driver: Driver) -> None:
    for name, bound in (
        ("a", SESSION),
        ("b", StalenessBound(0.5)),
        ("c", StalenessBound(0.5)),
        ("d", StalenessBound(0.1)),
    ):
        driver.get(name, level=bound)
    limits = [message.max_lag_s for _, message in driver.turn()]
    assert sorted(limits, key=str) == [0.1, 0.5, None]


def test_the_member_on_the_same_host_is_preferred() -> None:
    for home in (1, 2, 3):
        driver = Driver(home=f"host-{home}")
        driver.connect(1, 2, 3)
        driver.lead(1, hosts=True)
        assert read(driver, "a")[0] == home


def test_clients_share_the_followers() -> None:
    chosen = set()
    for seed in range(20):
        driver = Driver(seed=seed)
        driver.connect(1, 2, 3)
        driver.lead(1)
        chosen.add(read(driver, "a")[0])
    assert chosen == {2, 3}


def test_without_a_log_session_reads_are_linearizable() -> None:
    driver = Driver()
    driver.connect(1, 2, 3)
    driver.lead(1, term=0, version=NO_LOG)
    assert read(driver, "a")[1].level == ReadLevel.LINEARIZABLE


def test_the_error_says_how_far_each_member_was_behind(driver: Driver) -> None:
    driver.get("a", deadline=driver.now + 1, level=StalenessBound(0.5))
    asked = set()
    for _ in range(100):
        for member, message in driver.turn():
            asked.add(member)
            driver.refuse(member, message, RefusalCode.UNAVAILABLE, message=f"{member} s old")
        if "a" in driver.results:
            break
        driver.now = max(driver.now, driver.core.next_deadline())
        driver.core.tick(driver.now)
    assert asked == {1, 2, 3}
    error = driver.results["a"]
    assert isinstance(error, errors.Unavailable)
    assert "member 1: 1 s old; member 2: 2 s old; member 3: 3 s old" in str(error)


def test_the_newest_revision_is_read_from_each_kind_of_answer() -> None:
    failed = commands.Failed(commands.FailureCode.INVALID, 0, "")
    assert newest_revision((commands.PutDone(3), commands.PutDone(4), failed)) == 4
    assert newest_revision((ClaimState(9, False),)) == 9  # whoever gets a lock reads what it guards
    assert newest_revision((LeasesRenewed(()), failed)) == 0
