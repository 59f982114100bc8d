"""A replica's steps: the protocol alone, with a network and disks that take no time."""

from collections import deque
from random import Random
from typing import Any

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

from raycons.config import MemberSettings, RaftSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import Apply, EntryId, Persist, PersistAccepted, Replica, Send
from raycons.runtime.member.opening import bootstrap
from raycons.runtime.member.protocols import PROTOCOLS
from raycons.runtime.store.memory import MemoryStore

GROUP = 1
COMMAND_BYTES = 100


class Group:
    """Replicas 1 to `size`, of whom the first leads."""

    def __init__(self, protocol: str, size: int) -> None:
        peers = tuple(Peer(id, 100 + id, Role.VOTER) for id in range(1, size + 1))
        configuration = Configuration(peers, size + 1, window=128)
        self.now = 0.0
        self.applied = 0  # entries, by all replicas together
        self.messages: deque[tuple[int, int, Any]] = deque()  # from, to, what
        self.replicas: dict[int, Replica] = {}
        for id in range(1, size + 1):
            store = MemoryStore()
            bootstrap(store, GROUP, id, 100 + id, configuration, protocol)
            start = PROTOCOLS[protocol].storage(store, GROUP, MemberSettings()).start
            self.replicas[id] = PROTOCOLS[protocol].replica(
                id, start, RaftSettings(), Random(id), self.now, 1
            )
        self.leader = self.replicas[1]
        self.now = self.leader.next_deadline()
        self.leader.tick(self.now)
        self.settle()
        assert self.leader.role == "leader"

    def commit(self, commands: int) -> int:
        """Propose them together, and go on until nobody has anything to say; the commit index."""
        for _ in range(commands):
            assert isinstance(self.leader.propose(b"v" * COMMAND_BYTES, 0, 1, self.now), EntryId)
        self.settle()
        return self.leader.commit

    def settle(self) -> None:
        """Carry out every effect, and what follows from it."""
        for replica in self.replicas.values():
            self.drain(replica)
        while self.messages:
            sender, to, message = self.messages.popleft()
            self.replicas[to].receive(sender, message, self.now)
            self.drain(self.replicas[to])

    def drain(self, replica: Replica) -> None:
        """One turn of a member's loop; its disk is done before anything is sent."""
        while effects := replica.drain(self.now):
            for effect in effects:
                if isinstance(effect, Persist | PersistAccepted):
                    replica.durable(effect.number, self.now)
                elif isinstance(effect, Apply):
                    self.applied += len(effect.entries)
            self.messages += (
                (replica.id, effect.to, effect.message)
                for effect in effects
                if isinstance(effect, Send)
            )


@pytest.mark.parametrize("commands", [1, 64], ids=["1-command", "64-commands"])
@pytest.mark.parametrize("size", [3, 5], ids="{}-replicas".format)
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_commit(benchmark: BenchmarkFixture, protocol: str, size: int, commands: int) -> None:
    """All steps of all replicas from a leader's proposals of 100 bytes to their commit."""
    group = Group(protocol, size)
    before = group.leader.commit
    after = benchmark(group.commit, commands)
    assert after >= before + commands
    assert group.applied >= after  # the leader's alone are so many
