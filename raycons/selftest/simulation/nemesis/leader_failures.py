"""Fails several leaders in a row, each while its latest proposals are only on a minority.

Independent faults rarely do that. It leaves rival entries in the same slots, and a later leader
must make one log of them.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from raycons.lab.simulation.environment.network import BlockMode, one_way
from raycons.selftest.simulation.group import Group, GroupMember
from raycons.selftest.simulation.nemesis.reconfiguration import Reconfigurer

POLLS = 100  # per election timeout

Steps = Iterator[float]  # yields how many seconds to wait before its next step


class LeaderFailures:
    """Runs one such sequence at a time, while `active`."""

    def __init__(
        self, group: Group, operator: Reconfigurer[Any], idle: Callable[[], float]
    ) -> None:
        """`idle` stops the clients for a while, and returns for how many seconds."""
        self.active = True
        self._world = group.world
        self._random = group.world.random("leader failures")
        self._network = group.network
        self._scenario = group.scenario
        self._members: Mapping[int, GroupMember] = group.members
        self._operator = operator
        self._idle = idle
        self._is_running = False

    def begin(self) -> None:
        """Begin a sequence, unless one is running."""
        if not self._is_running:
            self._step(self._fail_leaders())

    def _step(self, steps: Steps) -> None:
        wait_s = next(steps, None) if self.active else None
        self._is_running = wait_s is not None
        if wait_s is not None:
            self._world.after(wait_s, self._step, steps)

    def _fail_leaders(self) -> Steps:
        random = self._random
        if random.random() < 0.3:
            yield self._idle()  # the leader's clock is then far ahead of the log
        # If each leader proposes less than the one before, it overwrites only some of its slots.
        for writes in random.choice([(8, 1), (8, 1), (8, 2, 1), (2, 4, 1)]):
            leader = self._leader()
            if leader is None:
                return
            holder = self._draw_holder(leader)
            yield from self._propose_to_minority(leader, holder, writes)
            leader.crash()
            holder.crash()
            if writes > 1:  # only the last election may find these proposals
                yield from self._wait(6, lambda: self._leader() is not None)
            leader.restart()
            holder.restart()

    def _draw_holder(self, leader: GroupMember) -> GroupMember:
        """The only voter that gets the leader's proposals."""
        _, configuration = self._operator.latest_configuration()
        voters = sorted(configuration.voters) or [leader.id]
        return leader if leader.id in voters else self._members[self._random.choice(voters)]

    def _propose_to_minority(self, leader: GroupMember, holder: GroupMember, writes: int) -> Steps:
        """Cut the other voters off, until `holder` has made about this many writes."""
        _, configuration = self._operator.latest_configuration()
        others = sorted(configuration.voters - {holder.id})
        links = one_way([leader.id, *sorted(configuration.proxies)], others)
        self._world.log_event("cut", links)
        self._network.block(links, BlockMode.CUT)
        enough = holder.disk.batches_written + writes
        yield from self._wait(1.2, lambda: holder.disk.batches_durable >= enough)
        if "membership" in self._scenario.rates and self._random.random() < 0.5:
            self._operator.change_members()
            enough = holder.disk.batches_written + 1
            yield from self._wait(0.5, lambda: holder.disk.batches_durable >= enough)
        self._network.unblock(links)

    def _wait(self, timeouts: float, is_done: Callable[[], bool]) -> Steps:
        """Wait for a condition, but for at most this many election timeouts."""
        for _ in range(int(timeouts * POLLS)):
            if is_done():
                return
            yield self._scenario.raft.election_timeout_s / POLLS

    def _leader(self) -> GroupMember | None:
        return next((member for member in self._members.values() if member.is_leader), None)
