"""Fault injection: simulates a network partition, or a network that loses frames.

Frames to or from the chosen peers vanish. Sockets stay open, no side is notified, and no new
connection completes. Alternatively a share of all frames vanishes in either direction, and
connections complete. When off, it costs a transport one attribute read for each frame.

A member whose files are gone also uses it, to leave its group.
"""

import enum
from collections.abc import Collection
from random import Random

from raycons.runtime.transport.contract import PeerId

CLIENTS: PeerId = 0  # stands for all clients, which have this id in their greetings


class FilterDirection(enum.Flag):
    """One direction of the filter, as seen from its transport."""

    OUT = enum.auto()
    IN = enum.auto()
    BOTH = OUT | IN


class NetworkFilter:
    """The current restrictions. Each transport has its own filter."""

    def __init__(self, random: Random | None = None) -> None:
        self.closed = False  # whether anything is dropped
        self._random = random or Random()
        self._lost_out = 0.0  # the shares of all frames that are lost, clients' included
        self._lost_in = 0.0
        self._everyone = FilterDirection(0)  # every peer, known or not
        self._ways: dict[PeerId, FilterDirection] = {}

    def isolate(
        self,
        peers: Collection[PeerId] | None = None,
        *,
        clients: bool = False,
        direction: FilterDirection = FilterDirection.BOTH,
    ) -> None:
        """Also cut off these peers (None: all), and clients if requested."""
        if peers is None:
            self._everyone |= direction
        for peer in peers or ():
            self._ways[peer] = self._ways.get(peer, FilterDirection(0)) | direction
        if clients:
            self._ways[CLIENTS] = self._ways.get(CLIENTS, FilterDirection(0)) | direction
        self.closed = self.closed or bool(self._everyone) or bool(self._ways)

    def drop_messages(self, *, outward: float = 0.0, inward: float = 0.0) -> None:
        """From now on drop these shares of all frames, clients' included; 1 cuts that direction."""
        self._lost_out, self._lost_in = outward, inward
        self.closed = bool(outward or inward or self._everyone or self._ways)

    def heal(self) -> None:
        """Remove all restrictions."""
        self._lost_out = self._lost_in = 0.0
        self._everyone = FilterDirection(0)
        self._ways.clear()
        self.closed = False

    def drops_to(self, peer: PeerId) -> bool:
        """Whether a frame to `peer` (CLIENTS: a client) is dropped."""
        is_lost = self._random.random() < self._lost_out
        return is_lost or FilterDirection.OUT in self._direction(peer)

    def drops_from(self, peer: PeerId) -> bool:
        """Whether a frame from `peer` (CLIENTS: a client) is dropped."""
        return self._random.random() < self._lost_in or FilterDirection.IN in self._direction(peer)

    def separates(self, peer: PeerId) -> bool:
        """Whether a handshake with `peer` cannot complete, because it needs both directions."""
        return max(self._lost_out, self._lost_in) >= 1 or bool(self._direction(peer))

    def _direction(self, peer: PeerId) -> FilterDirection:
        way = self._ways.get(peer, FilterDirection(0))
        return way if peer == CLIENTS else way | self._everyone
