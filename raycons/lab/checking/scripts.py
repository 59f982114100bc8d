"""The faults that the search tries, as scripts of an experiment's own steps.

Most bugs need a fault in the moment after an election or a commit, which random times rarely hit.
So scripts wait for these events. That also keeps a step meaningful when the shrinker removes
earlier ones.
"""

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

from raycons.lab.checking.intersection import DisjointQuorums
from raycons.lab.checking.program import FOLLOWERS, LEADER, Step
from raycons.lab.experiments.experiment import Experiment

SIZES = (3, 4, 5)  # of the clusters, unless the options decide
ROUNDS = 6  # of faults in a script
RECOVERY_TIMEOUTS = 60  # how many election timeouts the cluster gets to serve again
RECOVERY = [Step("heal"), Step("restart"), Step("resume")]


class Mix(NamedTuple):
    """The probabilities of one script. A bug often needs several similar rounds in a row."""

    sizes: tuple[int, ...] = SIZES
    clients: int = 2
    deposes: float = 1.0  # a round takes the leader away; otherwise it has any other fault
    lags: float = 0.0  # before that, some followers miss a few entries
    leaves_gap: float = 0.0  # or they miss an entry, and receive the next one
    with_minority: float = 0.7  # the leader takes as many followers along as a majority can spare
    stops: float = 0.1  # they are killed or paused, instead of cut off
    stale_first: float = 0.0  # a member with an old log campaigns first
    commits: float = 0.5  # the round lasts until the next leader's first commit
    lingers: float = 0.1  # and a while after it


MIXES = (
    Mix(sizes=(3, 3, 5), commits=0.35),  # leaders overwrite each other, as in Raft's figure 8
    Mix(sizes=(5,), with_minority=1.0, commits=0.9),  # an abandoned value has the most copies
    Mix(lags=0.5, with_minority=0.3, stops=0.3, stale_first=0.8),
    Mix(sizes=(3,), clients=4, leaves_gap=0.5, commits=0.9),
    Mix(deposes=0.4, stops=0.4, stale_first=0.2, lingers=0.3),
)


class Script:
    """Draws each step after the experiment has taken the previous one."""

    def __init__(self, experiment: Experiment, mix: Mix, random: Random) -> None:
        self._mix = mix
        self.has_recovered = False
        self._experiment = experiment
        self._random = random
        self._has_leader = experiment._spec.has_leader
        # The first election shows whether a variant has much longer timeouts.
        usual_s = experiment._spec.settings.raft.election_timeout_s
        self._timeout_s = max(usual_s, experiment._start_s / 3)
        self._cut_off: list[str | None] = []  # the members that last missed some entries

    def steps(self, disjoint: DisjointQuorums | None) -> Iterator[Step]:
        """Rounds that each end the earlier faults, inject one, and wait."""
        if disjoint is not None:
            yield from self._separate(disjoint)
        for _ in range(ROUNDS):
            if self._chance(0.9):
                yield from RECOVERY
            if not self._chance(self._mix.deposes):
                yield from self._any_fault()
            elif not self._has_leader:
                yield self._depose_leader()
            else:
                yield from self._change_leader()
                if not self._chance(self._mix.lingers):
                    continue
            yield self._run(self._random.choice([0.1, 0.5, 1, 3]))
        yield from self._recover()

    def _change_leader(self) -> Iterator[Step]:
        mix = self._mix
        if self._chance(mix.lags):
            yield from self._commit_without_minority()
        elif self._chance(mix.leaves_gap):
            yield from self._lose_an_entry()
        stale = self._cut_off
        yield self._depose_leader()
        if stale and self._chance(mix.stale_first):
            yield from self._campaign_first(self._random.choice(stale))
        yield self._wait_for("election")
        if self._chance(mix.commits):
            yield self._wait_for("commit")

    def _lose_an_entry(self) -> Iterator[Step]:
        """Lose some of the leader's messages, while several entries are on their way."""
        yield Step("cut", (LEADER, FOLLOWERS), {"one_way": True, "loss": 0.6})
        yield from (self._run(self._random.uniform(0.15, 0.4)), Step("heal"))

    def _separate(self, disjoint: DisjointQuorums) -> Iterator[Step]:
        """Let each of two disjoint quorums act without the other."""
        rule, leader, members = disjoint.first
        if rule == disjoint.electing.rule:  # without a leader, both sides elect one in one term
            yield from (Step("kill", (LEADER,)), Step("restart"), Step("partition", members))
            yield self._run(6)
            return
        side = tuple(sorted({leader, *members}))
        yield from (Step("transfer", (leader,)), self._run(0.5))  # until the clients have found it
        if leader not in members:  # it must crash before it has stored what it commits
            yield Step("slow_disk", (leader,), {"ms": round(2e3 * self._timeout_s)})
        yield from (Step("partition", side), self._run(0.5), Step("kill", side))
        if leader not in members:
            yield from (Step("heal"), Step("restart", (leader,)))
        yield from (self._run(1), self._run(2), self._run(4))  # a violation ends them early

    def _commit_without_minority(self) -> Iterator[Step]:
        """Leave some followers only an entry or two behind."""
        followers = self._experiment.followers
        self._cut_off = [*sorted(self._random.sample(followers, len(followers) // 2))]
        yield Step("partition", tuple(self._cut_off))
        yield from [self._wait_for("commit")] * self._random.choice([1, 2, 3])
        yield Step("heal")

    def _campaign_first(self, member: str | None) -> Iterator[Step]:
        """Let a member with an old log campaign just before the others time out."""
        yield from (Step("kill", (member,)), Step("restart", (member,)))  # it may think it leads
        yield from (self._run(0.99), Step("time_out", (member,)))

    def _depose_leader(self) -> Step:
        """A minority that is cut off with the leader keeps accepting what cannot be committed."""
        random, experiment = self._random, self._experiment
        followers = random.sample(experiment.followers, len(experiment.followers))
        if self._chance(0.8):  # so that the last minority is part of the next quorum
            followers.sort(key=self._cut_off.__contains__)
        largest = max(0, (len(experiment.members) - 1) // 2 - 1)
        minority = sorted(followers[:largest]) if self._chance(self._mix.with_minority) else []
        self._cut_off = [experiment.leader, *minority]
        fault = random.choice(["kill", "pause"]) if self._chance(self._mix.stops) else "partition"
        return Step(fault, (LEADER, *minority))

    def _any_fault(self) -> Iterator[Step]:
        random, members = self._random, self._experiment.members
        one, other = random.choice(members), random.choice(members)
        side = tuple(sorted(random.sample(members, len(members) // 2)))
        yield random.choice(
            [
                Step("partition", side),
                Step("partition", (LEADER, one)),
                Step("kill", random.choice([side, tuple(members)])),
                Step("pause", (one,)),
                Step("cut", (one, other), {"one_way": self._chance(0.5)}),
                Step("delay", (one,), {"ms": random.choice([20, 100, 400])}),
            ]
        )
        if self._has_leader and self._chance(0.5):
            yield Step("time_out", (FOLLOWERS if self._chance(0.5) else other,))

    def _recover(self) -> Iterator[Step]:
        """End the faults, and run until there is a leader and a new operation has succeeded."""
        yield from RECOVERY
        calls = self._experiment._workload.calls
        before = len(calls)
        for _ in range(RECOVERY_TIMEOUTS // 3):
            yield self._run(3)
            if self._experiment.leader and (not calls or any(call.ok for call in calls[before:])):
                self.has_recovered = True
                return

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _run(self, timeouts: float) -> Step:
        return Step("run", (max(0.001, round(timeouts * self._timeout_s, 3)),))

    def _wait_for(self, event: str) -> Step:
        return Step("wait_for", (event,), {"timeout": round(6 * self._timeout_s, 3)})
