"""A leader that no replica answers makes way, but only for a standby that could serve."""

from collections.abc import Collection

import pytest
from msgspec.structs import replace

from raycons.config import Roles
from raycons.consensus.paxos.multipaxos.messages import Ask

from .group import SETTINGS
from .test_apart import Apart, commands, founders, listen

ACCEPTORS, REPLICAS = (4, 5, 6), (7, 8)  # after three proposers, or two and a proxy


def elected(proxies: int = 0, lease_s: float = 0.0) -> Apart:
    roles = Roles(proposers=3 - proxies, proxies=proxies, replicas=2)
    group = Apart(replace(founders(roles), lease_s=lease_s))
    group.elect(1)
    return group


def cut(group: Apart, sources: Collection[int], targets: Collection[int]) -> None:
    lost = group.lost
    group.lost = lambda source, to, it: (
        (source in sources and to in targets) or lost(source, to, it)
    )


def wait(group: Apart, timeouts: float) -> list[int]:
    """Run all timers, and return the leaders at the end."""
    ids = sorted(group.nodes.keys() - group[1].configuration.proxies)
    until = group.now + timeouts * SETTINGS.election_timeout_s
    while group.now < until:
        group.now += 1.5 * SETTINGS.heartbeat_interval_s
        for id in ids:
            group[id].tick(group.now)
        group.run()
    return [id for id in ids if group[id].role == "leader"]


@pytest.mark.parametrize("proxies", [0, 1])
@pytest.mark.parametrize("lease_s", [0.0, 1.0])
@pytest.mark.parametrize("is_deaf", [False, True])
@pytest.mark.parametrize(("lost", "timeouts"), [(REPLICAS, 5), ((2, 3, *REPLICAS), 9)])
def test_a_standby_takes_over(
    proxies: int, lease_s: float, is_deaf: bool, lost: tuple[int, ...], timeouts: int
) -> None:
    group = elected(proxies, lease_s)
    cut(group, *((lost, [1]) if is_deaf else ([1], lost)))
    [leader] = wait(group, timeouts)
    assert leader != 1 and group[7].leader == leader
    group.propose(leader, b"a")
    group.run()
    assert commands(group, 7) == [b"a"]


@pytest.mark.parametrize("useless", [2, 3])
@pytest.mark.parametrize("lost", [REPLICAS, ACCEPTORS[:2]])
def test_the_successor_reaches_a_replica_and_a_quorum(useless: int, lost: tuple[int, ...]) -> None:
    group = elected()
    cut(group, [1], REPLICAS)
    cut(group, [useless], lost)
    assert {*wait(group, 4)} == {2, 3} - {useless}


def test_a_standby_with_a_hung_disk_does_not_volunteer() -> None:
    group = Apart(founders(Roles(proxies=1, replicas=2)))
    group.lazy.add(2)
    group.elect(1)
    cut(group, [1], REPLICAS)
    assert wait(group, 5) == [1]


def test_the_leader_stays_while_all_replicas_are_down_and_when_they_return() -> None:
    group = elected()
    ballot = group[1].term
    group.cut_off(*REPLICAS)
    assert wait(group, 12) == [1]
    group.heal()
    cut(group, [1], REPLICAS)  # they connect to the standbys first
    for _ in range(10):
        if not group[1].isolation.volunteer:
            wait(group, 0.1)
    assert group[1].isolation.volunteer and wait(group, 0.5) == [1]
    group.heal()
    assert (wait(group, 3), group[1].term) == ([1], ballot)


def test_one_replica_is_enough() -> None:
    group = elected()
    cut(group, [1], [7])
    assert wait(group, 5) == [1]


def test_replicas_that_wait_for_the_end_of_a_long_lease_cause_no_handover() -> None:
    group = elected(lease_s=5.0)
    group[1].transfer(2, group.now)
    group.run()
    ballot = group[2].term
    assert (wait(group, 8), group[2].term) == ([2], ballot)


def test_a_healthy_group_sends_no_probes() -> None:
    group = elected()
    heard = listen(group)
    assert wait(group, 5) == [1]
    assert Ask not in {kind for _, _, kind in heard}
