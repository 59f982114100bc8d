"""The simulator writes keys with a time to live, and finds those that expire early."""

import pytest
from msgspec.structs import replace

from raycons.lab.simulation.environment.clock import Clock
from raycons.lab.simulation.processes.key_expiry import KeyExpiryChecker
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.kv.coordination import PutAttached
from raycons.selftest.simulation.checks.replicated_time import ReplicatedTimeChecker
from raycons.selftest.simulation.protocols import simulator_for

PROTOCOLS = ["raft", "multipaxos", "multipaxos-apart"]


def expire(after_s: float, drift: float, jump_s: float) -> None:
    """Expire a key that had 6 s to live."""
    world, clock = World(1), Clock(0.0, 1.0)
    checker = KeyExpiryChecker(world, drift, lambda: clock.jumped_s)
    write = PutAttached(Put(b"t", b"1.1"), ttl_us=6_000_000)
    clock.jump(100.0)  # before the put, so it explains nothing
    checker.on_sent(write)
    clock.jump(jump_s)
    world.run(after_s)
    checker.on_expired(write)


@pytest.mark.parametrize(("earliest_s", "drift", "jump_s"), [(6, 0, 0), (5, 0.2, 0), (2, 0, 4)])
def test_only_drift_and_jumps_shorten_a_life(
    earliest_s: float, drift: float, jump_s: float
) -> None:
    expire(earliest_s, drift, jump_s)
    with pytest.raises(Violation, match="keys-last"):
        expire(earliest_s - 0.01, drift, jump_s)


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_most_seeds_have_such_keys(protocol: str) -> None:
    assert sum(simulator_for(protocol).draw(seed).key_ttl_s > 0 for seed in range(50)) > 30


@pytest.mark.slow
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_a_run_finds_keys_that_expire_early(protocol: str, monkeypatch: pytest.MonkeyPatch) -> None:
    draw, begin, _ = simulator_for(protocol)
    scenario = replace(draw(0), key_ttl_s=1.0, drift=0.0, rtt_s=0.0, sharing=None, rates={})
    result = begin(0, scenario).execute(4.0)
    assert result.violation is None
    assert result.coverage["keys expired"] > 0
    monkeypatch.setattr(MemberProcess, "draw_rate", lambda _: 1.5)
    monkeypatch.setattr(ReplicatedTimeChecker, "on_applied", lambda *_: None)  # it would be first
    violation = begin(0, scenario).execute(4.0).violation
    assert violation is not None
    assert violation.invariant == "keys-last"
