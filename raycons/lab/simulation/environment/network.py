"""A simulated network: connections, links with delays and losses, and partitions.

A link is one direction between two endpoints. The weather sets its delay, jitter, loss, duplication
and reordering. A partition blocks links: messages sent meanwhile are lost (`CUT`), or held back and
delivered after the partition, as TCP does after a short interruption (`HOLD`).

Between members, messages are also duplicated and reordered, which TCP would not do within one
connection: replicas must tolerate it. Clients need not: a client takes a refusal as the answer to
the only copy of its request. So links of clients lose and delay messages, but do not duplicate or
reorder them. The same holds for a request that a replica forwards to the leader.

Connections behave as a member's transport sees them. When a process dies, its peers notice the end
of their connections within milliseconds, or after a partition has ended. A partition alone ends no
connection. Each message is for one incarnation of a process, and never reaches a later one.
"""

import enum
from collections.abc import Iterable
from itertools import product
from math import log
from random import Random
from typing import Any, Protocol

import msgspec

from raycons.consensus.quorum import ReplicaId
from raycons.lab.simulation.world import World
from raycons.runtime.member.protocol import ChangeMembership, LeaderHint, Submit
from raycons.runtime.transport.contract import Greeting

EndpointId = int  # a replica's id, or a higher one for an impostor; clients have negative ones
MAX_RECONNECT_DELAY_S = 0.5  # before a refused process connects again
FORWARDED = frozenset({Submit, ChangeMembership})  # requests that a replica forwards to the leader
IMPOSTOR_ID_OFFSET: EndpointId = 1000  # added to a replica's id for the address of its impostor
Link = tuple[EndpointId, EndpointId]  # from, to
Pair = tuple[EndpointId, EndpointId]  # the lower id first


class Endpoint(Protocol):
    """A process as the network sees it."""

    address: EndpointId
    incarnation: int  # rises with every start of the process
    running: bool

    @property
    def greeting(self) -> Greeting | None:
        """What a member's process sends when it connects; None: this is a client."""

    def admits(self, peer: EndpointId, greeting: Greeting | None) -> bool:
        """Whether this process accepts a connection with this greeting."""

    def on_message(self, source: EndpointId, message: Any) -> None:
        """A message was delivered."""

    def connected(self, peer: EndpointId, greeting: Greeting | None) -> None:
        """A connection to `peer` was established."""

    def disconnected(self, peer: EndpointId) -> None:
        """The other side or the network ended the connection to `peer`."""


class NetworkConditions(msgspec.Struct, frozen=True):
    """How links behave; probabilities are per message."""

    delay_s: float = 0.0005  # the shortest delay
    jitter_s: float = 0.0005  # the mean of the random part that is added
    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0  # how often a message may overtake earlier ones


class BlockMode(enum.Enum):
    """What happens to a message on a blocked link."""

    CUT = "cut"
    HOLD = "hold"


class Network:
    """Carries messages between endpoints; see the head of this file."""

    def __init__(
        self, world: World, random: Random, weather: NetworkConditions, rtt_s: float = 0.0
    ) -> None:
        """`rtt_s`: the longest round trip that distance adds between two members, for good."""
        self._world = world
        self._random = random
        self._rtt_s = rtt_s
        self._distances: dict[Pair, float] = {}
        self._endpoints: dict[EndpointId, Endpoint] = {}
        self._last_arrival: dict[Link, float] = {}
        self._blocked: dict[Link, BlockMode] = {}
        self._clogs: dict[Link, float] = {}  # the additional delay in seconds
        self.lossy: dict[Link, float] = {}  # the loss of single links, instead of the weather's
        self._held: dict[Link, list[tuple[int, Any]]] = {}
        self._up: dict[Pair, tuple[int, int]] = {}  # the connected incarnations
        self._half_open: dict[Link, int] = {}  # (dead, survivor) -> survivor's incarnation
        self._attempts: set[Pair] = set()  # membership only, never iterated
        self._notices: dict[Pair, int] = {}  # ended connections that a side has yet to notice
        # Endpoints that lose their connection with each lost message, and when their connections
        # ended. TCP loses no message within a connection, and a client that waits for an answer
        # without a timeout relies on that.
        self.streams: dict[EndpointId, list[float]] = {}
        self.uninformed: set[EndpointId] = set()  # clients that have missed a list of the members
        self.weather = weather
        self.delivered = 0
        self.dropped = 0

    # --- processes --------------------------------------------------------------------------------

    def add(self, endpoint: Endpoint) -> None:
        """Add an endpoint; it connects once it has started."""
        self._endpoints[endpoint.address] = endpoint

    def remove(self, endpoint: Endpoint) -> None:
        """Remove an endpoint whose process has ended for good."""
        assert not endpoint.running
        del self._endpoints[endpoint.address]

    def on_started(self, id: EndpointId) -> None:
        """The process of endpoint `id` has started: connect it to the others."""
        for peer in self._endpoints:
            if peer != id:
                self._reconnect_later((id, peer))

    def on_died(self, id: EndpointId) -> None:
        """The process of endpoint `id` has ended: end its connections."""
        for peer in self._endpoints:
            incarnations = self._up.pop(_pair(id, peer), None) if peer != id else None
            if incarnations is not None:
                self._record_disconnect(id, peer)
                survivor = incarnations[0] if peer < id else incarnations[1]
                self._notify_of_crash((id, peer), survivor)

    def reset(self, one: EndpointId, other: EndpointId) -> None:
        """End the connection between two running processes, which soon connect again."""
        incarnations = self._up.pop(_pair(one, other), None)
        if incarnations is not None:
            self._record_disconnect(one, other)
            low, high = _pair(one, other)
            self._notify_of_crash((high, low), incarnations[0])
            self._notify_of_crash((low, high), incarnations[1])

    def close(self, one: EndpointId, other: EndpointId) -> None:
        """`one` closes its connection. Only `other` is notified, and tries to connect again."""
        incarnations = self._up.pop(_pair(one, other), None)
        if incarnations is not None:
            self._notify_of_crash((one, other), incarnations[0] if other < one else incarnations[1])

    def is_connected(self, one: EndpointId, other: EndpointId) -> bool:
        """Whether a connection is up (it may be blocked)."""
        return _pair(one, other) in self._up

    def _record_disconnect(self, *ends: EndpointId) -> None:
        for id in ends:
            if id in self.streams:
                self.streams[id].append(self._world.now)

    def _drop_message(self, link: Link, message: Any) -> None:
        self.dropped += 1
        if type(message) is LeaderHint:
            self.uninformed.add(link[1])
        if self.streams and not self.streams.keys().isdisjoint(link):
            self.reset(*link)

    def _notify_of_crash(self, link: Link, incarnation: int) -> None:
        if link in self._blocked:
            self._half_open[link] = incarnation
        else:
            delay_s = self._random.uniform(0.001, 0.015) + self._distance_s(link)
            self._notices[_pair(*link)] = self._notices.get(_pair(*link), 0) + 1
            self._world.after(delay_s, self._on_peer_crash, (link, incarnation))

    def _on_peer_crash(self, argument: tuple[Link, int]) -> None:
        (dead, survivor), incarnation = argument
        endpoint = self._endpoints.get(survivor)
        self._notices[_pair(dead, survivor)] -= 1
        if endpoint is not None and endpoint.running and endpoint.incarnation == incarnation:
            endpoint.disconnected(dead)
        self._reconnect_later((dead, survivor))

    def _reconnect_later(self, link: Link, refused: bool = False) -> None:
        pair = _pair(*link)
        if pair[1] < 0:
            return  # clients do not connect to each other
        if pair not in self._attempts and pair not in self._up:
            self._attempts.add(pair)
            longest_s = MAX_RECONNECT_DELAY_S if refused else 0.05
            self._world.after(self._random.uniform(longest_s / 50, longest_s), self._connect, pair)

    def _connect(self, pair: Pair) -> None:
        self._attempts.discard(pair)
        if pair[0] not in self._endpoints or pair[1] not in self._endpoints:
            return  # removed meanwhile
        low, high = self._endpoints[pair[0]], self._endpoints[pair[1]]
        if not (low.running and high.running) or pair in self._up:
            return  # a process that is down connects when it starts
        if self._notices.get(pair):
            return  # they first have to notice the end of the old connection
        if pair in self._blocked or pair[::-1] in self._blocked:
            return  # they connect after the partition
        if not (low.admits(high.address, high.greeting) and high.admits(low.address, low.greeting)):
            self._reconnect_later(pair, refused=True)
            return
        self._up[pair] = (low.incarnation, high.incarnation)
        for one, other in ((low, high), (high, low)):
            if pair in self._up:  # recording the connection may have crashed `low`
                one.connected(other.address, other.greeting)

    # --- messages ---------------------------------------------------------------------------------

    def send(self, source: EndpointId, target: EndpointId, message: Any) -> None:
        """Send a message, which may be lost."""
        link = (source, target)
        incarnations = self._up.get(link if source < target else (target, source))
        if incarnations is None:
            self.dropped += 1
            return
        incarnation = incarnations[1] if source < target else incarnations[0]
        block = self._blocked.get(link)
        if block is None:
            self._deliver_later(link, incarnation, message)
        elif block is BlockMode.HOLD:
            self._held.setdefault(link, []).append((incarnation, message))
        else:
            self._drop_message(link, message)

    def _deliver_later(self, link: Link, incarnation: int, message: Any) -> None:
        weather, random = self.weather, self._random
        loss = self.lossy.get(link, weather.loss) if self.lossy else weather.loss
        if loss and random.random() < loss:
            self._drop_message(link, message)
            return
        # As `expovariate` draws it, but faster: every message needs one.
        jitter_s = -log(1.0 - random.random()) * weather.jitter_s
        arrival = self._world.now + weather.delay_s + jitter_s
        if self._rtt_s:
            arrival += self._distance_s(link)
        if self._clogs:
            arrival += self._clogs.get(link, 0.0)
        between_members = link[0] > 0 and link[1] > 0
        if not (between_members and weather.reordering and random.random() < weather.reordering):
            last = self._last_arrival.get(link, 0.0)
            if arrival < last:
                arrival = last
            self._last_arrival[link] = arrival
        self._world.at(arrival, self._deliver, (link, incarnation, message))
        repeats = between_members and weather.duplication and random.random() < weather.duplication
        if repeats and type(message) not in FORWARDED:
            again = arrival + random.expovariate(0.1) * weather.jitter_s
            self._world.at(again, self._deliver, (link, incarnation, message))

    def _distance_s(self, link: Link) -> float:
        """The one-way delay between two members; some are closer to each other than the rest."""
        pair = _pair(*link)
        if not self._rtt_s or pair[0] < 0:
            return 0.0
        if pair not in self._distances:
            self._distances[pair] = self._rtt_s / 2 * self._random.choice([0.1, 0.6, 1.0, 1.0])
        return self._distances[pair]

    def _deliver(self, delivery: tuple[Link, int, Any]) -> None:
        link, incarnation, message = delivery
        endpoint = self._endpoints.get(link[1])
        if endpoint is None or endpoint.incarnation != incarnation or not endpoint.running:
            self.dropped += 1
            return
        self.delivered += 1
        endpoint.on_message(link[0], message)

    def in_flight(self) -> list[tuple[Link, Any]]:
        flying = [
            (link, message) for link, _, message in self._world.scheduled_arguments(self._deliver)
        ]
        held = [(link, message) for link, waiting in self._held.items() for _, message in waiting]
        return flying + held

    # --- partitions -------------------------------------------------------------------------------

    def block(self, links: Iterable[Link], how: BlockMode) -> None:
        """Block `links`; messages in flight still arrive."""
        for link in links:
            self._blocked[link] = how

    def unblock(self, links: Iterable[Link]) -> None:
        """Unblock links; held messages, and notices of ended connections, are delivered first."""
        for link in links:
            self._blocked.pop(link, None)
            for incarnation, message in self._held.pop(link, ()):
                self._deliver_later(link, incarnation, message)
            survivor = self._half_open.pop(link, None)
            if survivor is not None:
                self._notify_of_crash(link, survivor)
            elif link[0] in self._endpoints and link[1] in self._endpoints:
                self._reconnect_later(link)

    def add_delay(self, links: Iterable[Link], delay_s: float) -> None:
        """Delay messages on `links` by another `delay_s`; 0 ends that."""
        for link in links:
            if delay_s:
                self._clogs[link] = delay_s
            else:
                self._clogs.pop(link, None)

    def heal(self) -> None:
        """Unblock and unclog every link, and end its own loss."""
        self.lossy = {}
        self._clogs.clear()
        self.unblock(list(self._blocked))

    def is_blocked(self, one: EndpointId, other: EndpointId) -> bool:
        """Whether the link between two endpoints is blocked, in either direction."""
        return (one, other) in self._blocked or (other, one) in self._blocked


def replica_at(address: EndpointId) -> ReplicaId:
    """The replica id of the member's process, or impostor, at this address."""
    return address % IMPOSTOR_ID_OFFSET


def _pair(one: EndpointId, other: EndpointId) -> Pair:
    return (one, other) if one < other else (other, one)


# --- shapes of partitions: which links to block ---------------------------------------------------


def isolate(one: EndpointId, everyone: Iterable[EndpointId]) -> list[Link]:
    """Both directions between `one` and all others.

    >>> isolate(2, [1, 2, 3])
    [(2, 1), (1, 2), (2, 3), (3, 2)]
    """
    return split([one], (other for other in everyone if other != one))


def split(left: Iterable[EndpointId], right: Iterable[EndpointId]) -> list[Link]:
    """Both directions between two sides.

    >>> split([1], [2, 3])
    [(1, 2), (2, 1), (1, 3), (3, 1)]
    """
    return [link for pair in product(left, right) for link in (pair, pair[::-1])]


def one_way(sources: Iterable[EndpointId], targets: Iterable[EndpointId]) -> list[Link]:
    """Only the links from `sources` to `targets`, not the opposite ones.

    >>> one_way([1], [2, 3])
    [(1, 2), (1, 3)]
    """
    return [(source, target) for source, target in product(sources, targets) if source != target]


def bridge(order: list[EndpointId]) -> list[Link]:
    """All links except those between neighbours in `order`, which is a ring for four or more.

    >>> bridge([1, 2, 3])
    [(1, 3), (3, 1)]
    """
    size = len(order)
    near = {0, 1, size - 1} if size > 3 else {0, 1}
    places = product(range(size), repeat=2)
    return [(order[left], order[right]) for left, right in places if abs(left - right) not in near]
