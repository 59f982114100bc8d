"""When a client of a group without a leader moves to another member, and when it stays."""

from typing import Any

import pytest

from raycons.runtime.client.requests.calls import LongPoll
from raycons.runtime.member.protocol import ProbeReply, StatusReply
from tests.runtime.client.driver import Driver, encode
from tests.runtime.client.test_without_leader import opened

PLAIN = ProbeReply(sync_s=0.0)
NEARER = {3: 0.01, 1: 0.03, 2: 0.05}  # the client uses member 2


def write(driver: Driver, times_s: dict[int, float], reply: Any = PLAIN) -> int:
    """Write for 0.1 s, while members reply to probes after these times; returns the member."""
    began = driver.now
    driver.put(str(began))
    [(used, frame)] = driver.turn()
    probes, driver.probes = dict(driver.probes), []
    for member, took_s in times_s.items():
        if member in probes:
            driver.now = began + took_s
            driver.receive(member, StatusReply(probes[member].request, encode(reply)))
    driver.now = began + 0.1
    driver.answer(used, frame)
    return used


def test_a_client_moves_for_a_clear_and_lasting_gain() -> None:
    driver = opened()
    used = [write(driver, NEARER) for _ in range(20)]
    assert set(used[:9]) == {2} and set(used[15:]) == {3}


@pytest.mark.parametrize(
    ("times_s", "reply"),
    [
        ({3: 0.045, 2: 0.05}, PLAIN),
        ({3: 0.0002, 2: 0.001}, PLAIN),
        (NEARER, ProbeReply(0.0, agreed=frozenset())),
    ],
    ids=["small ratio", "small difference", "hot key"],
)
def test_a_client_stays(times_s: dict[int, float], reply: Any) -> None:
    driver = opened()
    assert {write(driver, times_s, reply) for _ in range(200)} == {2}


def test_a_passing_gain_does_not_count() -> None:
    driver = opened()
    surveys = [NEARER] * 6 + [{2: 0.05, 3: 0.05}] * 6
    assert {write(driver, times_s) for times_s in surveys * 20} == {2}


def test_a_client_moves_only_after_its_writes_have_ended() -> None:
    driver = opened()
    while driver.core._prober._wins < 2:
        write(driver, NEARER)
    write(driver, NEARER)
    driver.put("in flight")
    [(_, frame)] = driver.turn()
    driver.put("held back")
    assert driver.tick(0.1) == []
    driver.answer(2, frame)
    assert [member for member, _ in driver.turn()] == [3]


def with_replicas(seed: int = 1, home: str | None = None) -> Driver:
    """A client of separate roles, which uses replica 2."""
    driver = Driver(seed=seed, home=home)
    driver.connect(1, 2, 3)
    for member in (2, 1, 3):
        driver.lead(member, term=0, hosts=True)
    driver.put("opens the session")
    for _ in range(2):
        driver.answer(*driver.turn()[0])
    return driver


def test_a_long_poll_moves_with_its_client() -> None:
    driver = with_replicas()
    pending = driver.get("key")
    driver.turn()
    driver.core._outbox.remove(pending.call)
    driver.core._outbox.wait(LongPoll(pending, driver.settings))
    driver.turn()
    while driver.core._prober._wins < 2:
        write(driver, NEARER)
    write(driver, NEARER)
    assert [member for member, _ in driver.tick(0.2)] == [3]


def test_clients_spread_over_equally_fast_replicas() -> None:
    chosen = set()
    for seed in range(8):
        driver = with_replicas()
        driver.core._prober._random.seed(seed)
        chosen.add([write(driver, {1: 0.01, 3: 0.01, 2: 0.05}) for _ in range(20)][-1])
    assert chosen == {1, 3}


EQUAL = {1: 0.05, 2: 0.05, 3: 0.05}


def after_a_restart(driver: Driver, times_s: dict[int, float], restarted: int = 1) -> int:
    """The member that the client uses eight seconds after another one has restarted."""
    write(driver, times_s)
    driver.lose(restarted)
    driver.connect(restarted)
    return [write(driver, times_s) for _ in range(80)][-1]


def test_clients_spread_again_after_a_replica_has_returned() -> None:
    assert {after_a_restart(with_replicas(seed), EQUAL) for seed in range(12)} == {1, 2, 3}


def test_clients_stay_where_they_are_while_no_replica_fails() -> None:
    drivers = map(with_replicas, range(6))
    assert {write(driver, EQUAL) for driver in drivers for _ in range(80)} == {2}


def test_no_client_moves_to_a_slower_replica_to_spread() -> None:
    slower = {2: 0.05, 1: 0.06, 3: 0.06}
    assert {after_a_restart(with_replicas(seed), slower) for seed in range(6)} == {2}


def test_a_client_returns_to_the_replica_on_its_host() -> None:
    assert {after_a_restart(with_replicas(seed, "host-3"), EQUAL) for seed in range(6)} == {3}


def test_a_client_does_not_return_to_a_replica_that_was_slow_until_it_restarts() -> None:
    driver = with_replicas(home="host-2")
    assert [write(driver, {1: 0.05, 2: 0.2, 3: 0.05}) for _ in range(40)][-1] != 2
    assert 2 not in {write(driver, EQUAL) for _ in range(120)}
    assert after_a_restart(driver, EQUAL, restarted=2) == 2


def test_the_clients_of_caspaxos_stay_together() -> None:
    for seed in range(6):
        driver = opened()
        driver.core._prober._random.seed(seed)
        assert after_a_restart(driver, EQUAL) == 2


def test_idle_clients_and_those_of_a_leader_send_no_probes() -> None:
    idle, led = opened(), Driver()
    led.open()
    led.put("late")
    for driver in (idle, led):
        for _ in range(100):
            driver.tick(0.1)
        assert driver.probes == []
