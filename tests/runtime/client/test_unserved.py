"""The client changes to another member if one answers, but does not serve."""

import pytest

from raycons.runtime.client.requests.discovery_schedule import PATIENCE
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import LONG_POLL_S, LeaderHint, Read, RefusalCode, Submit
from raycons.runtime.state_machines.kv.coordination import GetChanges, GrantLease, RenewLeases
from raycons.runtime.state_machines.sessions import commands as sessions
from raycons.runtime.transport.contract import Address

from .driver import FAR, Driver, command

SETTINGS = ClientSettings()


def without_leader_terms() -> Driver:
    """A client of a group in which every member serves; member 2 serves this one."""
    driver = Driver()
    driver.connect(1, 2, 3)
    driver.lead(2, term=0)
    driver.put("opener")
    for _ in range(2):
        [(member, message)] = driver.turn()
        driver.answer(member, message)
    driver.results.clear()
    return driver


def refused_until(driver: Driver, present: int, hints: dict[int, int]) -> float:
    """The seconds until the client sends a put to the `present` member.

    The members in `hints` refuse it, and name another member. All others keep silent.
    """
    began = driver.now
    driver.put("a")
    sent = driver.turn()
    while all(member != present for member, _ in sent):
        for member, message in sent:
            if member in hints:
                driver.refuse(member, message, RefusalCode.NOT_LEADER, leader=hints[member])
        sent = driver.turn()
        if not sent:
            driver.now = driver.core.next_deadline()
            sent = driver.tick()
        assert driver.now < began + 30.0
    return driver.now - began


def test_removed_members_that_name_each_other_do_not_hide_the_present_one() -> None:
    driver = Driver()
    driver.connect(3, 2, 1)  # the newest is asked first
    assert refused_until(driver, 3, hints={1: 2, 2: 1}) < 0.2


def test_removed_members_that_name_a_silent_one_do_not_hide_the_present_one() -> None:
    driver = Driver()
    driver.connect(4, 3, 2, 1)
    assert refused_until(driver, 4, hints={2: 1, 3: 1}) < SETTINGS.timeout_s


def test_a_client_that_knows_only_a_silent_member_searches_for_others() -> None:
    driver = Driver()
    driver.connect(2)  # which is paused, so that it does not even say what it accepts
    driver.core.submit(GrantLease(2_000_000, b"me"), driver.now + 2.0, print)
    assert driver.turn() == []
    driver.searches.clear()
    driver.tick(after=PATIENCE[1] * SETTINGS.attempt_timeout_s)
    driver.core.submit(GrantLease(2_000_000, b"me"), driver.now + 2.0, print)
    driver.turn()
    assert len(driver.searches) == 1


def test_a_member_that_answers_only_keep_alives_does_not_count_as_serving() -> None:
    driver = Driver()
    driver.connect(2)
    driver.lead(2, term=0)
    driver.put("opener")
    for _ in range(2):
        [(member, message)] = driver.turn()
        driver.answer(member, message)
    driver.put("a")
    began = driver.now
    sent = driver.turn()
    while not any(isinstance(command(message), sessions.KeepAlive) for _, message in sent):
        driver.now = driver.core.next_deadline()
        sent = driver.tick()
        assert driver.now < began + SETTINGS.session_ttl_s
    for member, message in sent:
        if isinstance(command(message), sessions.KeepAlive):
            driver.answer(member, message)
    assert driver.core.routing.unserved_since == began  # so it searches for other members


@pytest.mark.parametrize("code", [RefusalCode.OVERLOADED, RefusalCode.UNAVAILABLE])
def test_a_leader_that_only_refuses_is_doubted(code: RefusalCode) -> None:
    driver = Driver()
    driver.open()
    began = driver.now
    driver.put("a")
    [(member, message)] = driver.turn()
    while member == 1:
        driver.refuse(1, message, code)
        driver.now = driver.core.next_deadline()
        [(member, message)] = driver.tick()
        assert driver.now < began + 30.0
    assert driver.now >= began + SETTINGS.attempt_timeout_s  # not at once: it may be a moment's
    driver.refuse(member, message, RefusalCode.NOT_LEADER, leader=1)
    assert [member for member, _ in driver.turn()] == [1]  # it leads, the others say


def test_the_client_stays_with_a_leader_that_is_slow_to_answer_one_request() -> None:
    driver = Driver()
    driver.open()
    driver.put("slow")
    [(_, slow)] = driver.turn()
    for name in "abcdefghijkl":
        driver.get(name)
        sent = driver.turn()
        assert {member for member, _ in sent} == {1}
        driver.answer(*sent[-1])
        assert {member for member, _ in driver.tick(0.3)} <= {1}
    driver.answer(1, slow)
    assert len(driver.results) == 13


def test_a_refusal_after_the_deadline_is_no_sign_of_life() -> None:
    """The member cannot reach a quorum, and says so when the caller has given up."""
    driver = without_leader_terms()
    asked = []
    for number in range(5):
        driver.put(f"a{number}", deadline=driver.now + 0.15)
        sent = [(member, message) for member, message in driver.turn() if type(message) is Submit]
        asked += [member for member, _ in sent]
        driver.tick(after=0.2)
        for member, message in sent:
            driver.refuse(member, message, RefusalCode.UNAVAILABLE)
    assert asked[:2] == [2, 2]
    assert {1, 3} & set(asked)


def test_a_member_that_stays_overloaded_is_left_where_others_serve_too() -> None:
    driver = without_leader_terms()
    began = driver.now
    driver.put("a")
    sent = driver.turn()
    while all(member == 2 for member, _ in sent):
        for member, message in sent:
            driver.refuse(member, message, RefusalCode.OVERLOADED)
        driver.now = driver.core.next_deadline()
        sent = driver.tick()
        assert driver.now < began + 30.0
    assert driver.now - began >= SETTINGS.silence_s


# --- the search for other members -----------------------------------------------------------------


def refuse_all(driver: Driver, seconds: float) -> None:
    """Every member refuses every request for so long."""
    end = driver.now + seconds
    sent = driver.turn()
    while driver.now < end:
        for member, message in sent:
            driver.refuse(member, message, RefusalCode.NOT_LEADER)
        driver.now = driver.core.next_deadline()
        sent = driver.tick()


def test_the_client_searches_ever_less_often_while_no_member_serves() -> None:
    driver = Driver()
    driver.connect(1, 2)
    began = driver.now
    driver.put("a")
    refuse_all(driver, 60.0)
    first, *later = (at - began for at in driver.searches)
    shortest, longest = (each * SETTINGS.attempt_timeout_s for each in PATIENCE)
    assert shortest <= first <= longest + SETTINGS.last_backoff_s * 1.25
    assert later[0] >= 2 * first
    assert 5 <= len(later) <= 10


def test_a_client_that_only_waits_for_news_searches_too() -> None:
    driver = Driver()
    driver.connect(1)
    driver.lead(0, term=1, by=1)
    driver.core.ask(GetChanges(b"k", None, 0), FAR, lambda result: None)
    refuse_all(driver, 5.0)
    assert driver.searches
    driver.connect(2)
    driver.lead(2, term=2)
    driver.turn()
    searches = len(driver.searches)
    driver.tick(LONG_POLL_S / 2)  # the leader holds the question, which is no lack of service
    assert len(driver.searches) == searches


def test_a_question_leaves_a_silent_member_together_with_the_client() -> None:
    driver = Driver()
    driver.open()
    driver.core.ask(GetChanges(b"k", None, 0), FAR, lambda result: None)
    driver.put("a")
    asked = {member for member, _ in driver.turn()}
    assert asked == {1}
    while not driver.results:  # member 1 answers nothing, and nobody tells of another leader
        driver.now = driver.core.next_deadline()
        for member, message in driver.tick():
            if member != 1 and isinstance(message, Submit):
                driver.answer(member, message)
    assert [type(message) for _, message in driver.turn()] == [Read]


@pytest.mark.parametrize("after_s", [0.0, 0.5])
def test_a_question_that_a_member_holds_keeps_no_renewal_waiting(after_s: float) -> None:
    """Otherwise the lease would run out, although the group is healthy."""
    driver = without_leader_terms()
    for member in (1, 3):
        driver.lose(member)
    driver.core.routing.suspect(2)  # as after a lost answer
    driver.core.ask(GetChanges(b"k", None, 0), FAR, lambda result: None)
    if after_s:
        assert [type(message) for _, message in driver.turn()] == [Read]
    driver.now += after_s
    driver.core.submit(RenewLeases((7,)), FAR, lambda result: None)
    assert [type(message) for _, message in driver.turn()] == [Submit]


def test_an_outdated_member_names_others_to_a_client_that_lost_its_leader() -> None:
    driver = Driver()
    driver.connect(2)
    driver.lead(2, term=5)
    driver.lose(2)
    driver.core.update_addresses({1: Address("host", 1)}, driver.now)
    driver.connect(1)
    driver.receive(1, LeaderHint(3, 0, ((2, "host", 2), (4, "host", 4))))
    driver.turn()
    assert driver.known[-1] == {id: Address("host", id) for id in (1, 2, 3, 4)}


def greeted_by_a_member_that_lists_only_itself() -> Driver:
    """A client that has found members 1 and 2 of a group without terms; 1 connects first."""
    driver = Driver()
    driver.core.update_addresses({id: Address("host", id) for id in (1, 2)}, driver.now)
    driver.connect(1)
    driver.receive(1, LeaderHint(0, 1, ((1, "host", 1),)))
    driver.put("a")
    [(_, opening)] = driver.turn()
    driver.answer(1, opening)  # in CASPaxos, this needs no quorum
    return driver


def test_a_member_that_missed_its_removal_does_not_hide_its_successor() -> None:
    driver = greeted_by_a_member_that_lists_only_itself()
    [(_, put)] = driver.turn()
    driver.refuse(1, put, RefusalCode.UNAVAILABLE)
    driver.turn()
    assert all(2 in addresses for addresses in driver.known)
    driver.connect(2)
    [(member, put)] = driver.turn()
    driver.answer(member, put)
    assert (member, [*driver.results], driver.searches) == (2, ["a"], [])


@pytest.mark.parametrize(("connected", "kept"), [((), {1}), ((2,), {1, 2})])
def test_a_list_without_a_term_removes_members_once_its_sender_serves(
    connected: tuple[int, ...], kept: set[int]
) -> None:
    driver = greeted_by_a_member_that_lists_only_itself()
    [(_, put)] = driver.turn()
    driver.connect(*connected)
    driver.answer(1, put)
    driver.turn()
    assert driver.known[-1].keys() == kept


def test_a_follower_names_the_new_address_of_a_leader_that_the_search_missed() -> None:
    driver = Driver()
    driver.open()
    for member in (1, 2, 3):
        driver.lose(member)  # all members restart, and listen at other ports
    driver.core.update_addresses({1: Address("host", 11)}, driver.now)
    driver.connect(1)
    driver.receive(1, LeaderHint(7, 2, ((1, "host", 11), (2, "host", 12))))
    driver.turn()
    assert driver.known[-1][2] == Address("host", 12)


def test_a_client_that_is_served_does_not_search() -> None:
    driver = Driver()
    driver.open()
    for number in range(100):
        driver.put(f"a{number}")
        for member, message in driver.turn():
            driver.tick(0.3)
            driver.answer(member, message)
    driver.tick(100.0)  # nor does one without a caller
    driver.get("b")
    driver.answer(*driver.turn()[0])
    assert driver.searches == []


def test_without_a_connection_the_client_searches_at_once_and_regularly() -> None:
    driver = Driver()
    assert driver.tick() == []
    assert driver.searches == []  # there is no caller
    driver.put("a")
    for _ in range(5):
        driver.turn()
        driver.now = driver.core.next_deadline()
        driver.tick()
    assert driver.searches == [100.0 + SETTINGS.rediscovery_interval_s * n for n in range(6)]


def test_a_member_that_the_search_found_is_asked_though_others_answer() -> None:
    driver = Driver()
    driver.connect(1, 2)
    driver.put("a")
    refuse_all(driver, 5.0)
    driver.connect(7)
    driver.receive(7, LeaderHint(9, 7, ((7, "new", 7),)))
    [(member, _)] = driver.turn()
    assert member == 7
