"""Measures how long a group has no leader: the Raft paper's figure 16, with the shipped replica.

A trial follows section 9.3 of the paper (extended version). The leader of five replicas sends
heartbeats to all, and crashes at a random moment before the next heartbeats, which are due after
half the least election timeout. The survivors' logs have different lengths, so that only two of
the four can be elected. The trial lasts from the crash until one of them has a majority of votes.

The paper states only the broadcast time, about 15 ms until the last replica has answered (section
5.6). Here messages take as long as elsewhere in the simulator, and syncs take the rest of the 15
ms. The survivors notice the crash only by their timeouts, as if the leader's host had lost power.
"""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from raycons.config import RaftSettings
from raycons.consensus.common.election_timer import ElectionTimer
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.contract import (
    NEVER,
    Effect,
    Entry,
    EntryId,
    EntryKind,
    HardState,
    Persist,
    RoleChanged,
    Send,
)
from raycons.consensus.quorum import Index, ReplicaId
from raycons.consensus.raft.log import Log
from raycons.consensus.raft.messages import Heartbeat
from raycons.consensus.raft.replica import RaftReplica
from raycons.consensus.raft.state import Start
from raycons.lab.simulation.environment.network import NetworkConditions
from raycons.lab.simulation.world import World

CRASHED: ReplicaId = 5  # the leader
SURVIVORS: tuple[ReplicaId, ...] = (1, 2, 3, 4)  # each with as many entries as its number
CONFIGURATION = Configuration(
    tuple(Peer(id, id, Role.VOTER) for id in (*SURVIVORS, CRASHED)), next_id=CRASHED + 1
)
TERM = 1  # the crashed leader's
ENTRIES = [Entry(index, TERM, EntryKind.COMMAND, 0, 1, 0, b"") for index in SURVIVORS]

NETWORK_CONDITIONS = NetworkConditions()
MEAN_SYNC_S = 0.0062  # exponentially distributed
TRIAL_TIMEOUT_S = 30.0  # without a leader

Samples = npt.NDArray[np.float64]


class Timeouts(NamedTuple):
    """The range from which election timeouts are drawn, uniformly."""

    least_s: float
    most_s: float


class NarrowedRandom(Random):
    """Makes a replica draw its election timeouts from a part of the usual range, [T, 2T).

    Here the replica uses its random generator for nothing else. The product has no setting for
    other ranges, because only the paper's figure needs them.
    """

    share = 1.0  # of the range

    def random(self) -> float:
        """Uniformly from 0 to `share`."""
        return self.share * super().random()


class UniformTimer(ElectionTimer):
    """Draws every timeout from the whole range, even for the first follower."""

    def draw_timeouts(self, is_first: bool) -> float:
        return super().draw_timeouts(is_first=False)


class WithUniformTimeouts(RaftReplica):
    """Draws its timeouts as in the paper."""

    def new_timer(self, random: Random) -> ElectionTimer:
        return UniformTimer(self.settings, random)


class WithoutPreVote(WithUniformTimeouts):
    """Starts an election when its timer is due, as in the paper, without a pre-vote."""

    def become_pre_candidate(self, now: float, reason: str) -> None:
        """Ask for votes instead."""
        self.become_candidate(now, release=False)


class Trial:
    """One crash of a leader, and the election after it."""

    def __init__(self, timeouts: Timeouts, replica: type[RaftReplica], seed: int) -> None:
        self.world = World(seed)
        self.random = self.world.random("network and disks")
        self.elected: ReplicaId = 0  # the next leader; 0: none yet
        self.elected_at = NEVER
        heartbeat_interval_s = timeouts.least_s / 2
        settings = RaftSettings(
            election_timeout_s=timeouts.least_s, heartbeat_interval_s=heartbeat_interval_s
        )
        self._survivors: dict[ReplicaId, SurvivingReplica] = {}
        for id in SURVIVORS:
            random = NarrowedRandom(f"{seed}/timeouts of {id}")
            random.share = timeouts.most_s / timeouts.least_s - 1
            log = Log(_UnusedLogReader(), EntryId(0, 0), 0, [(1, TERM)], last=id, tail=ENTRIES[:id])
            start = Start(HardState(TERM, CRASHED), log, [(0, CONFIGURATION)], applied=0)
            self._survivors[id] = SurvivingReplica(
                self, replica(id, start, settings, random, now=0.0)
            )
            self.send(CRASHED, id, Heartbeat(TERM, commit=(0, 0), round=1, pace=1))
        self._crashed_at = self.random.uniform(0.0, heartbeat_interval_s)

    def run(self) -> float:
        """Seconds from the crash to the next leader, or until the trial is given up."""
        end = self._crashed_at + TRIAL_TIMEOUT_S
        self.world.run(end, finished=lambda: self.elected != 0)
        return min(self.elected_at, end) - self._crashed_at

    def send(self, sender: ReplicaId, to: ReplicaId, message: Any) -> None:
        """Send a message; those for the crashed leader are lost."""
        if to in self._survivors:
            way_s = (
                NETWORK_CONDITIONS.delay_s
                + self.random.expovariate(1.0) * NETWORK_CONDITIONS.jitter_s
            )
            self.world.after(way_s, self._survivors[to].receive, (sender, message))


class SurvivingReplica:
    """A replica and its disk, whose next sync covers all writes made during the last one."""

    def __init__(self, trial: Trial, replica: RaftReplica) -> None:
        self._trial = trial
        self._world = trial.world
        self._replica = replica
        self._waiting: list[Send] = []  # messages that wait for a sync
        self._written = 0
        self._syncing = False
        self._alarm = NEVER

    def receive(self, delivery: tuple[ReplicaId, Any]) -> None:
        self._replica.receive(*delivery, self._world.now)
        self._drain_effects()

    def _on_timer(self, alarm: float) -> None:
        if alarm == self._alarm:  # otherwise the timer was postponed
            self._alarm = NEVER
            self._replica.tick(self._world.now)
            self._drain_effects()

    def _synced(self, number: int) -> None:
        self._syncing = False
        self._replica.durable(number, self._world.now)
        waiting, self._waiting = self._waiting, []
        for send in waiting:
            self._perform(send)
        self._drain_effects()

    def _drain_effects(self) -> None:
        if self._trial.elected:
            return  # the trial is over
        for effect in self._replica.drain(self._world.now):
            self._perform(effect)
        if self._written > self._replica.durable_number and not self._syncing:
            self._syncing = True
            sync_s = self._trial.random.expovariate(1.0) * MEAN_SYNC_S
            self._world.after(sync_s, self._synced, self._written)
        deadline = self._replica.next_deadline()
        if deadline != self._alarm:
            self._alarm = deadline
            self._world.at(deadline, self._on_timer, deadline)

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Persist():
                self._written = effect.number
            case Send() if effect.after > self._replica.durable_number:
                self._waiting.append(effect)
            case Send():
                self._trial.send(self._replica.id, effect.to, effect.message)
            case RoleChanged(role="leader"):
                self._trial.elected, self._trial.elected_at = self._replica.id, self._world.now


class _UnusedLogReader:
    """The storage behind logs that are held in memory."""

    def read(self, first: Index, last: Index, max_bytes: int) -> list[Entry]:
        """Never called."""
        raise NotImplementedError


def times_without_leader(
    timeouts: Timeouts,
    *,
    pre_vote: bool,
    trials: int,
    first_seed: int = 0,
    progress: Callable[[int], None] = lambda done: None,
) -> Samples:
    """Measure the seconds from a leader's crash to the next election, once for each trial.

    Args:
        timeouts: of the survivors; the longest at most twice the least.
        pre_vote: whether candidates hold a pre-vote first, as the product always does.
        trials: how many; each depends only on its seed.
        first_seed: the first trial's; each next trial has the next seed.
        progress: called after each trial with the number of finished ones.

    Returns:
        An array of `trials` durations; `TRIAL_TIMEOUT_S` if there was no leader by then.
    """
    replica = WithUniformTimeouts if pre_vote else WithoutPreVote
    samples = np.empty(trials)
    for number in range(trials):
        samples[number] = Trial(timeouts, replica, first_seed + number).run()
        progress(number + 1)
    return samples
