"""Removing a member in virtual time, with the links that the real transports keep."""

from typing import Any

import pytest

from raycons.lab import Experiment
from raycons.lab.experiments.membership import MembershipChange
from raycons.runtime.member.caspaxos.configurations import ConfigurationManager
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.protocol import RemoveReplica

TIMEOUT_MS, RTT_MS = 1500, 20


def longest_write_ms(protocol: str, seed: int) -> float:
    timing: dict[str, Any] = {"rtt_ms": RTT_MS, "election_timeout_ms": TIMEOUT_MS}
    with Experiment(protocol, replicas=4, clients=4, **timing, seed=seed) as x:
        x.run(0.3)
        x.remove(x.leader)
        x.run(0.2)
    assert x.check()
    return float(x.operations().latency_ms.max())


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_a_removed_leader_hands_over_within_a_few_round_trips(protocol: str) -> None:
    assert max(longest_write_ms(protocol, seed) for seed in range(12)) < 6 * RTT_MS


@pytest.mark.slow
def test_the_handover_needs_the_links_of_the_removed_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Engine, "needed_peers", ())
    assert longest_write_ms("raft", seed=0) > TIMEOUT_MS


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos", "caspaxos"])
@pytest.mark.parametrize("leads", [True, False])
def test_a_removed_member_that_keeps_running_loses_its_links(protocol: str, leads: bool) -> None:
    with Experiment(protocol, rtt_ms=RTT_MS) as x:
        backend: Any = x._backend
        gone = int(str(x.leader if leads else x.followers[0])[1:])
        MembershipChange(backend, "remove", 5.0).remove(gone)
        x.run(0.6)  # long enough to connect again
        assert not any(backend.network.is_connected(gone, id) for id in backend.members)
        assert gone not in backend.members[gone].engine.configuration.ids
    assert x.check()


def test_a_removal_ends_although_the_removed_member_never_learns_of_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    send = ConfigurationManager.send_configuration

    def lose_the_last_message(manager: ConfigurationManager, to: int) -> None:
        if to in manager.configuration.ids:
            send(manager, to)

    monkeypatch.setattr(ConfigurationManager, "send_configuration", lose_the_last_message)
    with Experiment("caspaxos", rtt_ms=RTT_MS, rate=10, read_share=1) as x:
        backend: Any = x._backend
        gone = next(id for id in (1, 2, 3) if id != backend.leader_status(1.0)["id"])
        backend.change_members(RemoveReplica(gone), 1, 5.0)
        backend.admin.core.routing.move_to(gone)  # as a client does that finds it nearer
        assert backend.leader_status(1.0)["joint"]
        x.remove(f"m{gone}", timeout=1)
        assert len(x.members) == 2
    assert x.check()


@pytest.mark.slow
def test_a_request_that_a_paused_member_holds_blocks_no_removal() -> None:
    for seed in range(4):  # in some, the administrator connects to that member before the leader
        with Experiment("raft", replicas=5, rtt_ms=10, rate=2, keys=2, seed=seed) as x:
            x.pause(x.followers[0])
            x.run(0.1)
            x.remove(x.leader, timeout=8)
        assert len(x.members) == 4
