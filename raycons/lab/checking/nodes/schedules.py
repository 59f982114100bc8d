"""Random orders of messages, timers, requests and crashes.

Each schedule finds bugs that the others rarely do. Each run also draws its own rates of faults,
often zero, because one kind of fault can mask another ("Swarm Testing", Groce et al., 2012).
"""

import heapq
import itertools
from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from raycons.lab.checking.nodes.cluster import Cluster
from raycons.lab.checking.nodes.links import Message
from raycons.lab.checking.nodes.ticks import Ticks

STEPS_PER_MEMBER = 70
FREE_TIMEOUTS = 8  # per member, whose idle ticks do not count as steps if timers fire on time
MAX_OPEN_WRITES = 10  # the cost of checking a history grows exponentially with them


class Schedule:
    """Takes random steps in a cluster, up to a limit or a violation."""

    sizes: Sequence[int] = (3, 3, 3, 3, 3, 4, 5, 5)  # most bugs need only three members
    max_idle_turns = 100  # in a row; a protocol without timers and clients runs out of steps

    def __init__(self, cluster: Cluster, random: Random, keys: Sequence[str], ticks: Ticks) -> None:
        self._cluster, self._random, self._keys = cluster, random, keys
        self._members, self._ticks = cluster.members, ticks
        self._max_steps = STEPS_PER_MEMBER * len(cluster.members)
        self._free_ticks = 0  # idle steps that do not count
        self._writes = [op for op in cluster.operations if op != "get"]
        if "append" in self._writes and self._chance(0.7):
            self._writes = ["append"]  # a put erases the evidence of lost and repeated writes
        self._read_share = random.choice([0.2, 0.5, 0.8]) if "get" in cluster.operations else 0
        self._probes, self._probed = self._read_share > 0 and self._chance(0.6), 0

    def run(self, max_steps: int | None = None) -> None:
        if self._chance(0.1):  # a protocol can also get stuck in its first round
            self._max_steps = self._random.choice([0, 1, 2, 4]) * len(self._members)
        self._max_steps = min(self._max_steps, max_steps or self._max_steps)
        idle_turns = 0
        catch_up = 0 if self._cluster.spec.faults.loss else self._random.choice([0.02, 0.1, 0.5])
        while idle_turns < self.max_idle_turns and not self._is_over():
            before = len(self._cluster.steps)
            self._turn()
            self._probe()
            if catch_up and self._chance(catch_up):  # such a protocol waits, and never resends
                for message in self._cluster.owed()[: len(self._members)]:
                    self._cluster.deliver(message)
            idle_turns = idle_turns + 1 if len(self._cluster.steps) == before else 0

    def _turn(self) -> None:
        raise NotImplementedError

    def _probe(self) -> None:
        """After a write, read at a member that served earlier and may not know it was deposed."""
        cluster = self._cluster
        if self._probes and cluster.history.finished_writes > self._probed:
            self._probed = cluster.history.finished_writes
            for member in cluster.servers[-2:-1]:
                cluster.do("request", member, ("get", self._random.choice(self._keys)))

    def _is_over(self) -> bool:
        cluster, limit = self._cluster, self._max_steps
        is_flooded = len(cluster.bodies) > 100 * limit
        steps = len(cluster.steps) - min(len(cluster.idle), self._free_ticks)
        return cluster.violation is not None or steps >= limit or is_flooded

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _request(self, member: str, read_share: float | None = None) -> None:
        may_write = self._writes and len(self._cluster.history.open_writes) < MAX_OPEN_WRITES
        read_share = self._read_share if read_share is None else read_share
        writes = may_write and not self._chance(read_share)
        op = self._random.choice(self._writes) if writes else "get"
        if op in self._cluster.operations:
            self._cluster.do("request", member, (op, self._random.choice(self._keys)))

    def _fire_any(self, member: str) -> None:
        """Fire a random timer. Among timers that tick, look for one that has an effect."""
        timers = sorted(self._cluster.hosts[member].timers)
        while timers:
            timers.remove(timer := self._random.choice(timers))
            if not self._ticks.fire(self._cluster, member, timer) or not self._ticks.calls:
                return


class Bursts(Schedule):
    """Wakes one member, lets a few others talk with it for a few hops, and holds back the rest.

    This leaves one round after another half finished, each with a different quorum. Some of them
    resume later, when they are out of date.
    """

    def __init__(self, cluster: Cluster, random: Random, keys: Sequence[str], ticks: Ticks) -> None:
        super().__init__(cluster, random, keys, ticks)
        self._crash, self._duplicate, self._stale, self._resume = random.choices([0, 0.1, 0.6], k=4)
        self._hops = [1, 2, 2, 2, 2, 3, 4, 4, 8, 8]
        self._unheard = random.choice([0.1, 0.4, 0.9])  # requests whose messages reach nobody
        self._held: dict[str, list[Message]] = {member: [] for member in self._members}
        self._suspended: list[tuple[list[str], list[Message]]] = []  # groups and their next hops
        self._avoided: list[str] = []  # as listeners

    def _turn(self) -> None:
        self._wake(self._random.choice(self._members), self._random.choice([0, 1, 1, 2]))

    def _wake(self, member: str, timers: int) -> None:
        choice, half, peers = self._random.choice, len(self._members) // 2, len(self._members) - 1
        if self._chance(self._crash / 2):
            self._cluster.do("restart", choice([member, choice(self._members)]))
        for _ in range(timers):
            self._fire_any(member)
            self._burst(member, choice([half, half, half, half, half, 1, peers]))
        for _ in range(choice([0, 1, 1, 3])):
            self._request(member)
            if not self._cluster.outbox:
                break
            if self._chance(0.1):
                self._request(member)
            self._burst(
                member, 0 if self._chance(self._unheard) else choice([1, half, half, peers])
            )

    def _burst(self, member: str, listeners: int) -> None:
        cluster, random = self._cluster, self._random
        if not cluster.outbox:
            return
        earlier = self._suspended[-3:]
        self._talk(group := self._draw_group(member, listeners))
        if self._chance(self._crash / 2):  # have they stored what they just promised?
            for peer in group[1:]:
                cluster.do("restart", peer)
        if earlier and self._chance(self._resume):
            group, messages = random.choice(earlier)
            self._suspended.remove((group, messages))
            cluster.outbox += messages
            self._talk(group if self._chance(0.5) else self._draw_group(group[0], len(group)))

    def _draw_group(self, member: str, listeners: int) -> list[str]:
        """Prefer the receivers of the next messages: others may have no part in any quorum."""
        preferred = {message.to for message in self._cluster.outbox}.difference(self._avoided)
        peers = [peer for peer in self._members if peer != member]
        peers.sort(key=lambda peer: self._random.random() - 0.6 * (peer in preferred))
        return [member, *peers[:listeners]]

    def _talk(self, group: list[str]) -> None:
        cluster, random = self._cluster, self._random
        hops = random.choice(self._hops)
        stale_hop = random.randrange(min(hops, 4)) if self._chance(self._stale) else None
        for hop in range(hops):
            messages = cluster.take_outbox()
            if hop == stale_hop:
                late = self._held[random.choice([group[0], *group])]
                late = random.choice([late, late[-6:]])
                messages += random.sample(late, min(len(late), 3))
            random.shuffle(messages)
            for message in messages:
                if message.to in group and not self._is_over():
                    cluster.deliver(message)
                    if self._chance(self._duplicate):
                        soon = self._chance(0.3)
                        (cluster.outbox if soon else self._held[message.to]).append(message)
                else:
                    self._held[message.to].append(message)
        if messages := cluster.take_outbox():
            self._suspended.append((group, messages))
            for message in messages:
                self._held[message.to].append(message)


class Duel(Bursts):
    """Two rivals take turns to win over the other members, and rarely hear from each other."""

    def _turn(self) -> None:
        rivals, sent = self._avoided, len(self._cluster.bodies)
        if len(rivals) == 2:
            rivals.reverse()
            self._advance(rivals[1])
            return
        self._advance(member := self._random.choice(self._members))
        if len(self._cluster.bodies) > sent and member not in rivals:  # an acceptor is no rival
            rivals.append(member)

    def _advance(self, member: str) -> None:
        self._wake(member, self._random.choice([1, 2, 2, 2, 3]))


class Phases(Duel):
    """A duel in single round trips, so that each phase of a round has its own quorum."""

    def __init__(self, cluster: Cluster, random: Random, keys: Sequence[str], ticks: Ticks) -> None:
        super().__init__(cluster, random, keys, ticks)
        self._hops, self._resume = [2], 0
        self._stale /= 3

    def _advance(self, member: str) -> None:
        cluster, half = self._cluster, len(self._members) // 2
        for _ in range(self._random.choice([1, 1, 2, 2, 3])):
            if self._chance(self._crash / 4):
                cluster.do("restart", member)
            own = [each for each in self._suspended[-3:] if each[0][0] == member]
            if own and self._chance(0.6):
                self._suspended.remove(own[-1])
                cluster.outbox += own[-1][1]
            for wake in self._random.sample([self._fire_any, self._request], 2):
                if not cluster.outbox:
                    wake(member)
            self._burst(member, half - self._chance(0.2) if half else 0)


class Races(Schedule):
    """Interleaves concurrent rounds message by message, and crashes members that just acted."""

    def __init__(self, cluster: Cluster, random: Random, keys: Sequence[str], ticks: Ticks) -> None:
        super().__init__(cluster, random, keys, ticks)
        self._crash = random.choice([0, 0.02, 0.1])
        self._duplicate, self._hold = random.choices([0, 0.1, 0.3], k=2)
        self._wake, self._release = random.choices([0.02, 0.08, 0.2], k=2)
        self._timer_share = random.choice([0.1, 0.5])
        self._held: list[Message] = []

    def _turn(self) -> None:
        cluster, random = self._cluster, self._random
        if self._chance(self._crash) and cluster.steps:
            cluster.do("restart", cluster.steps[-1].member)
        pool = self._held if self._held and self._chance(self._release) else cluster.outbox
        if not pool or self._chance(self._wake):
            wake = self._fire_any if self._chance(self._timer_share) else self._request
            wake(random.choice(self._members))
            return
        message = pool.pop(random.randrange(len(pool)))
        if self._chance(self._hold):
            self._held.append(message)
            return
        cluster.deliver(message)
        if self._chance(self._duplicate):
            random.choice([cluster.outbox, self._held]).append(message)


class Timed(Schedule):
    """Fires timers on time, with random delays, partitions and crashes, as in a Jepsen test.

    Leaders last long enough here to build up state and to rely on their leases.
    """

    def __init__(self, cluster: Cluster, random: Random, keys: Sequence[str], ticks: Ticks) -> None:
        super().__init__(cluster, random, keys, ticks)
        self._max_steps += self._max_steps // 2
        # Here each tick is a step, because the members tick in turns.
        self._free_ticks = FREE_TIMEOUTS * len(self._members) * sum(ticks.calls.values())
        # The protocol's own time scale.
        self._timeout_s = max(cluster.longest_timer_s, ticks.timeout_s) or 0.4
        self._delay = random.choice([0.005, 0.025, 0.1])  # these three are means, in timeouts
        self._fault_gap = random.choice([0.25, 0.75, 2.5])
        self._request_gap = random.choice([0.05, 0.2])
        self._loss, self._duplicate, self._late = random.choices([0, 0, 0.1, 0.3], k=3)
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._order = itertools.count()
        self._minority: list[str] = []
        self._after(1, self._fault)
        self._after(1, self._client)

    def _after(self, mean: float, action: Callable[..., None], *arguments: Any) -> None:
        at_s = self._cluster.now + self._random.expovariate(1) * mean * self._timeout_s
        heapq.heappush(self._events, (at_s, next(self._order), action, arguments))

    def _turn(self) -> None:
        cluster = self._cluster
        for message in cluster.take_outbox():
            for _ in range(1 - self._chance(self._loss) + self._chance(self._duplicate)):
                self._after(1 if self._chance(self._late) else self._delay, self._arrive, message)
        if not cluster.fire_next(self._events[0][0]):
            at_s, _, action, arguments = heapq.heappop(self._events)
            cluster.now = max(cluster.now, at_s)
            action(*arguments)

    def _arrive(self, message: Message) -> None:
        if (message.sender in self._minority) == (message.to in self._minority):
            self._cluster.deliver(message)

    def _client(self) -> None:
        recent = self._cluster.servers[-2:]
        self._request(self._random.choice(self._members + recent))
        self._after(self._request_gap, self._client)

    def _fault(self) -> None:
        random, size = self._random, len(self._members)
        if self._chance(0.25):
            for member in random.sample(self._members, random.choice([1, random.randint(1, size)])):
                self._cluster.do("restart", member)
        elif self._cluster.servers and self._chance(0.5):  # cut off the likely leader
            others = random.sample(self._members, max(0, size // 2 - 1))
            self._minority = [self._cluster.servers[-1], *others]
        else:
            self._minority = random.sample(self._members, random.choice([0, size // 2, size // 2]))
        self._after(self._fault_gap, self._fault)
