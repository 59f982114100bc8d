"""Simulated clients with locks: what they draw from the seed, and how their beliefs are checked."""

import pytest

from raycons.lab.simulation.environment.network import Network
from raycons.lab.simulation.scenario import draw, draw_seed
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.state_machines.kv.coordination import (
    Claim,
    ClaimState,
    GrantLease,
    LeaseGranted,
    Revoked,
    RevokeLease,
)
from raycons.runtime.state_machines.kv.formats import Coordination
from raycons.selftest.mutants.coordination import contended_locks
from raycons.selftest.simulation.coordination.lease_checker import LeaseChecker
from raycons.selftest.simulation.coordination.lock_clients import GRACE_S
from raycons.selftest.simulation.coordination.model import IDS_PER_COMMAND, CoordinationOracle
from tests.selftest.simulation.test_oracle import command, encode

OWNER = -101
LEASE = IDS_PER_COMMAND  # made by the first operation of entry 1
CLAIM = (LEASE, 1)


class Client:
    id = OWNER
    incarnation = 1
    running = True
    paused = False
    resumed_at = -10.0


class Judged:
    """A group of one client, which has a lease of 2 s."""

    def __init__(self) -> None:
        self.world = World(1)
        scenario = contended_locks(draw(self.world.random("scenario")))
        self.network = Network(self.world, self.world.random("network"), scenario.weather)
        self.network.streams[OWNER] = []
        self.lease_checker = LeaseChecker(self.world, self.network, scenario, GRACE_S)
        self.oracle = CoordinationOracle(100, self.lease_checker)
        self.lease_checker.granted = self.oracle.granted
        self.index = 0
        self.told(GrantLease(2_000_000, b"%d" % OWNER), LeaseGranted(LEASE))
        self.lease_checker.on_renewed(LEASE, 0.0)

    def told(self, operation: Coordination, result: object) -> None:
        self.index += 1
        self.oracle.on_applied(command(self.index, operation), encode((result,)))


def test_only_some_seeds_have_such_clients() -> None:
    assert 0 < sum(draw_seed(seed).sharing is not None for seed in range(20)) < 10


def test_a_second_holder_is_a_wrong_answer() -> None:
    group = Judged()
    group.told(Claim(LEASE, 1, b"lock"), ClaimState(1, False))
    with pytest.raises(Violation, match="machine-answers"):
        group.told(Claim(LEASE, 2, b"lock"), ClaimState(2, False))


def test_no_client_gets_a_grant_that_has_expired_on_its_clock() -> None:
    group = Judged()
    group.told(Claim(LEASE, 1, b"lock"), ClaimState(1, False))
    group.lease_checker.on_acquired(Client(), CLAIM, 1)
    group.world.run(2.1)
    with pytest.raises(Violation, match="under an expired lease"):
        group.lease_checker.on_acquired(Client(), CLAIM, 1)


def test_only_a_lost_connection_ends_a_lease_early() -> None:
    group = Judged()
    group.world.run(1.0)
    with pytest.raises(Violation, match="had been disconnected for"):
        group.told(RevokeLease(LEASE, 0), Revoked(0, True))
    group = Judged()
    group.network.streams[OWNER].append(0.5)
    group.world.run(1.0)
    group.told(RevokeLease(LEASE, 0), Revoked(0, True))


def test_a_client_must_notice_that_its_lease_has_ended() -> None:
    group = Judged()
    group.told(Claim(LEASE, 1, b"lock"), ClaimState(1, False))
    group.lease_checker.on_acquired(Client(), CLAIM, 1)
    group.lease_checker.on_revoke_sent(LEASE)
    group.told(RevokeLease(LEASE), Revoked(1, True))
    with pytest.raises(Violation, match="still believes"):
        group.world.run(3.0)
