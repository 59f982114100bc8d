"""Keys and items expire while the cluster is stopped, but not because of a failover."""

from typing import Any

import pytest
from msgspec.structs import replace

from raycons.config import MemberSettings, RaftSettings
from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.lab.simulation.processes.clients import ClientProcess
from raycons.lab.simulation.processes.member_process import MemberProcess
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.stamps import make_stamp
from raycons.runtime.state_machines.kv.commands import CompareAndSwap, Put, Range
from raycons.runtime.state_machines.kv.coordination import PutAttached
from raycons.selftest.simulation.protocols import simulator_for

pytestmark = pytest.mark.slow

HOUR_S = 3600


class Cluster:
    """Simulated members, whose dates a test sets, and a client."""

    def __init__(self, protocol: str, monkeypatch: pytest.MonkeyPatch) -> None:
        draw, begin, _ = simulator_for(protocol)
        calm = replace(
            draw(0),
            clients=1,
            drift=0.0,
            rtt_s=0.0,
            key_ttl_s=0.0,
            sharing=None,
            weather=NetworkConditions(),
            raft=RaftSettings(),
            member=MemberSettings(),
            client=ClientSettings(attempt_timeout_s=0.3),
            rates={},
            bends={},
        )
        self._run: Any = begin(0, calm)
        self._world, self._client = self._run.world, self._run.callers[0]
        self.members = [*self._run.members.values()]
        self.ahead_s = {member.id: 1000 * HOUR_S for member in self.members}
        monkeypatch.setattr(MemberProcess, "stamp", lambda member: self._stamp(member.id))
        # The history's model of the keys knows nothing of these operations.
        monkeypatch.setattr(self._run.history, "on_command", lambda *_: None)
        for member in self.members:
            member.start()
        ClientProcess.start(self._client)

    def _stamp(self, id: int) -> bytes:
        return make_stamp(round((self.ahead_s[id] + self._world.now) * 1e6), b"")

    def wait(self, seconds: float) -> None:
        self._world.run(self._world.now + seconds)

    def stop(self, seconds: float) -> None:
        """Kill all members, and start them again when their dates show this much later."""
        for member in self.members:
            member.crash()
            self.ahead_s[member.id] += seconds
        for member in self.members:
            member.start()

    def submit(self, operation: Any) -> Any:
        return self._call(self._client.core.submit, operation)

    def keys(self) -> list[bytes]:
        found = self._call(self._client.core.read, Range(b"", b""), ReadLevel.LINEARIZABLE)
        return [pair.key for pair in found.pairs]

    def _call(self, method: Any, *arguments: Any) -> Any:
        told: list[Any] = []
        method(*arguments, self._client.now + 10, told.append)
        self._client.end_turn()
        self._world.run(self._world.now + 11, lambda: bool(told))
        assert not isinstance(told[0], Exception), told
        return told[0]


@pytest.fixture(params=["raft", "multipaxos", "multipaxos-apart"])
def cluster(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = Cluster(request.param, monkeypatch)
    for hours in (1, 3):
        cluster.submit(PutAttached(Put(b"%d" % hours, b""), ttl_us=hours * HOUR_S * 10**6))
    return cluster


def test_the_first_read_after_a_crash_of_all_members_sees_no_expired_key(cluster: Cluster) -> None:
    cluster.stop(2 * HOUR_S)
    assert cluster.keys() == [b"3"]
    cluster.stop(0)  # the first stop counts only once
    assert cluster.keys() == [b"3"]
    cluster.stop(HOUR_S)
    assert cluster.keys() == []


def test_the_first_write_after_a_stop_sees_no_expired_key(cluster: Cluster) -> None:
    cluster.wait(1)
    cluster.stop(2 * HOUR_S)
    assert cluster.submit(CompareAndSwap(b"1", None, b"new")).succeeded


def test_a_failover_is_no_stop_even_after_a_restart_of_each_member(cluster: Cluster) -> None:
    for member in cluster.members:
        cluster.ahead_s[member.id] += member.id * 5 * HOUR_S
    for member in cluster.members * 2:
        member.crash()
        cluster.wait(2)
        member.start()
        cluster.wait(2)
    assert cluster.keys() == [b"1", b"3"]


def test_a_date_that_is_corrected_while_the_cluster_runs_is_no_stop(cluster: Cluster) -> None:
    for member in cluster.members:
        cluster.ahead_s[member.id] += 5 * HOUR_S
    cluster.wait(12)
    cluster.stop(0)
    assert cluster.keys() == [b"1", b"3"]
