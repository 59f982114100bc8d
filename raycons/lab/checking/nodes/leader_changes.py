"""A schedule that hands leadership back and forth, and changes the partition between phases.

Many published bugs need three or four leaders in a row. Each wins a quorum, then reaches other
members than those that elected it, and is replaced by those that it did not reach. Independent
random choices rarely line that up.

The schedule knows no protocol. It assumes that a member has won a phase when a message makes it
broadcast another kind of message.
"""

from collections.abc import Sequence
from random import Random

from raycons.lab.checking.nodes.cluster import Cluster
from raycons.lab.checking.nodes.links import Message
from raycons.lab.checking.nodes.schedules import Schedule
from raycons.lab.checking.nodes.ticks import Ticks

MAX_CAMPAIGNS = 4  # a former leader must step down, and then catch up with the terms
MAX_HOPS = 12


class LeaderChanges(Schedule):
    """Each turn is one leader's term: a campaign, and then some requests and timers.

    An orderly run only changes the partition between terms, so that each leader gets to serve and
    to hold a lease. An unstable one also changes it between requests, and cuts rounds short.
    """

    sizes = (3, 3, 3, 4, 5, 5, 5, 5)  # with five, a leader and a follower are still no quorum
    max_idle_turns = 8

    def __init__(self, cluster: Cluster, random: Random, keys: Sequence[str], ticks: Ticks) -> None:
        super().__init__(cluster, random, keys, ticks)
        self._crash = random.choice([0, 0, 0, 0.3])
        self._echo = random.choice([0, 0.8, 0.8])
        self._resume, self._lonely = random.choices([0, 0.8], k=2)
        self._selfless = random.choice([0, 0, 0.5])  # a leader's quorum need not include itself
        self._is_orderly = bool(self._writes) and self._chance(
            0.6 if cluster.spec.faults.drift else 0.2
        )
        self._unstable = 0 if self._is_orderly else random.choice([0, 0, 0.3, 0.6])
        self._half = len(self._members) // 2
        self._leader = self._rival = random.choice(self._members)
        self._group: list[str] = []  # the leader's side of the partition
        self._hears_itself = True
        self._is_muted: dict[str, bool] = {}  # by the kind of a winner's broadcast
        # The latest message on each route that a member sent or received as the leader.
        self._said: dict[str, dict[object, Message]] = {member: {} for member in self._members}
        self._heard: dict[str, dict[object, Message]] = {member: {} for member in self._members}

    def _turn(self) -> None:
        cluster, random = self._cluster, self._random
        if cluster.outbox and not cluster.steps:  # a round that on_start began gets part of the way
            for _ in range(random.randrange(5 * len(self._members))):
                if cluster.outbox:
                    cluster.deliver(cluster.outbox.pop(0))
        was_minority = 0 < len(self._group) <= self._half
        self._choose_leader()
        if self._chance(self._crash):
            cluster.do("restart", random.choice(self._group))
        if self._is_orderly:
            self._serve()
            return
        if self._chance(self._resume):  # its last term's messages arrive late
            cluster.outbox += self._said[self._leader].values()
            self._talk(random.choice([1, 2]))
        if self._chance(self._lonely):  # it timed out while it was cut off
            for _ in range(random.choice([1, 2])):
                self._fire_any(self._leader)
            cluster.outbox.clear()
        self._campaign()
        if self._chance(0.65 if was_minority else 0.85):
            self._repartition(0.3 if was_minority else 0.8)
        self._finish_round()
        is_minority = len(self._group) <= self._half
        for _ in range(random.choice([0, 1, 2, 3] if is_minority else [0, 0, 1, 1, 2])):
            if self._chance(0.3):
                self._fire_any(self._leader)
            else:
                self._request(self._leader if self._chance(0.8) else random.choice(self._group))
            if self._chance(self._unstable):
                self._repartition(0.3)
            self._finish_round()
            self._probe()
        if is_minority:  # old answers could complete its quorum
            self._replay(self._leader)
            cluster.outbox.clear()

    def _serve(self) -> None:
        """Take over and write without delay, while the last leader may still be serving reads."""
        self._campaign()
        self._finish_round()
        for member, read_share in (self._leader, 0), (self._random.choice(self._group), 1):
            self._request(member, read_share)
            self._finish_round()
            self._probe()

    def _choose_leader(self) -> None:
        """Prefer the last leader but one, and a quorum that knows the least about the last."""
        informed = self._group
        outsiders = [member for member in self._members if member not in informed]
        may_win = self._rival in outsiders or len(informed) > self._half
        followers = [member for member in informed if member != self._leader]
        if self._is_orderly and self._cluster.spec.faults.drift and followers:
            leader = max(followers, key=self._cluster.rates.__getitem__)  # its promise ends first
        elif self._rival != self._leader and may_win and self._chance(0.75):
            leader = self._rival
        else:
            leader = self._random.choice(outsiders or self._members)
        self._leader, self._rival = leader, self._leader
        self._partition(self._half, [self._rival, *informed] if self._chance(0.9) else [])

    def _partition(self, listeners: int, avoided: Sequence[str] = ()) -> None:
        peers = [member for member in self._members if member != self._leader]
        peers.sort(key=lambda peer: avoided.count(peer) + self._random.random())
        self._group, self._hears_itself = [self._leader, *peers[:listeners]], True

    def _repartition(self, minority: float) -> None:
        """Leave the leader without a quorum with this probability, usually just short of one."""
        half = self._half
        sizes = [0, *[max(0, half - 1)] * 4] if self._chance(minority) else [half, half, 2 * half]
        has_own = any(message.to == message.sender for message in self._cluster.outbox)
        is_selfless = has_own and self._chance(self._selfless)
        self._partition(self._random.choice(sizes) + is_selfless, self._group * self._chance(0.3))
        self._hears_itself = not is_selfless

    def _campaign(self) -> None:
        for _ in range(MAX_CAMPAIGNS):
            self._fire_any(self._leader)
            if not self._cluster.outbox:
                self._request(self._leader)
            if winner := self._talk(4):
                self._leader = winner
                return

    def _finish_round(self) -> None:
        for _ in range(MAX_HOPS):
            if not self._talk(1 if self._chance(self._unstable) else MAX_HOPS):
                return
            if self._chance(self._unstable):
                self._repartition(0.6)

    def _talk(self, hops: int) -> str | None:
        """Deliver messages within the group until a member wins a phase; returns that member."""
        cluster, winner = self._cluster, None
        for _ in range(hops):
            if not cluster.outbox or self._is_over():
                break
            for message in cluster.take_outbox():
                to, sender = message.to, message.sender
                if sender == self._leader:
                    self._said[sender][message.route] = message
                if to not in self._group or (to == sender and not self._hears_itself):
                    continue
                if to == self._leader:
                    self._heard[to].pop(message.route, None)
                    self._heard[to][message.route] = message
                effects = cluster.deliver(message)
                if effects and len(sends := effects.sends) > 1:
                    if len({send.to for send in sends if send.kind != message.kind}) > 1:
                        winner = to
                        # If nobody hears of a commit, for example, others must recover it.
                        if self._is_muted.setdefault(sends[-1].kind, self._chance(0.35)):
                            del cluster.outbox[-len(sends) :]
            if winner:
                return winner
        cluster.outbox.clear()
        return None

    def _replay(self, member: str) -> None:
        """Repeat what a member heard as the leader, which it may mistake for new answers."""
        if self._chance(self._echo):
            for message in self._heard[member].values():
                self._cluster.deliver(message)

    def _probe(self) -> None:
        """After a write, read at the members that are cut off and have been leaders."""
        cluster = self._cluster
        if self._read_share and cluster.history.finished_writes > self._probed:
            self._probed = cluster.history.finished_writes
            for member in self._members:
                if member not in self._group and member in (self._rival, *cluster.servers[-2:]):
                    cluster.do("request", member, ("get", self._random.choice(self._keys)))
                    if cluster.outbox:
                        self._replay(member)
                    cluster.outbox.clear()
