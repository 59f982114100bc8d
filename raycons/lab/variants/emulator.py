"""Applies `Links` to the events of real connections, on the running event loop."""

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable
from functools import partial
from random import Random

from raycons.lab.variants.links import Link, Links
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.shell import TIMER_GRAIN_S

MAX_IN_FLIGHT = 10_000  # delayed messages on one link; like a router, it drops further ones

Deliver = Callable[[], None]


class LinkEmulator:
    """Delays or drops events, and keeps their order on each link.

    It calls `delivered` after delayed events that arrived together.
    """

    def __init__(self, links: Links, delivered: Callable[[], None]) -> None:
        self._links = links
        self._delivered = delivered
        self._loop = asyncio.get_running_loop()
        self._random = Random()
        self._in_flight: dict[Link, deque[tuple[float, Deliver]]] = defaultdict(deque)
        self._held: list[tuple[Link, Deliver]] = []
        self._is_closed = False

    def set_links(self, links: Links) -> None:
        """Replace all delays, losses and cuts."""
        self._links = links
        held, self._held = self._held, []
        for link, deliver in held:
            self.connection_event(link, deliver)

    def message(self, link: Link, deliver: Deliver) -> None:
        """Deliver a message, unless it is lost, or the link is cut when it leaves or arrives."""
        is_lost = link in self._links.cut or self._links.draw_loss(link, self._random)
        if not is_lost and len(self._in_flight[link]) < MAX_IN_FLIGHT:
            self._delay(link, partial(self._unless_cut, link, deliver))

    def connection_event(self, link: Link, deliver: Deliver) -> None:
        """Deliver the start or the end of a connection; behind a cut, once that is healed."""
        if link in self._links.cut:
            self._held.append((link, deliver))
        else:
            self._delay(link, deliver)

    def close(self) -> None:
        """Deliver no more delayed events."""
        self._is_closed = True

    def _unless_cut(self, link: Link, deliver: Deliver) -> None:
        if link not in self._links.cut:
            deliver()

    def _delay(self, link: Link, deliver: Deliver) -> None:
        waiting, delay_s = self._in_flight[link], self._links.draw_delay_s(link, self._random)
        if not (delay_s or waiting):
            deliver()
            return
        if not waiting:
            self._loop.call_later(delay_s, self._deliver_due, link)
        waiting.append((boottime() + delay_s, deliver))

    def _deliver_due(self, link: Link) -> None:
        if self._is_closed:
            return
        waiting = self._in_flight[link]
        # The loop's timers have whole milliseconds: round to the nearest one.
        due = boottime() + TIMER_GRAIN_S
        while waiting and waiting[0][0] <= due:
            waiting.popleft()[1]()
        if waiting:
            self._loop.call_later(waiting[0][0] - boottime(), self._deliver_due, link)
        self._delivered()
