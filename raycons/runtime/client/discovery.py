"""Searches for the members' addresses outside the group, when the core asks for it."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from raycons import errors
from raycons.runtime.client.requests.core import ClientCore
from raycons.runtime.member.clock import boottime
from raycons.runtime.transport.contract import Address, ClientTransport, PeerId
from raycons.runtime.transport.tasks import start_task

Rediscover = Callable[[], Awaitable[Mapping[PeerId, Address]]]

_log = logging.getLogger(__name__)


@dataclass(eq=False, repr=False)
class Discovery:
    """Runs one search at a time, and passes its result to the core."""

    _rediscover: Rediscover | None  # the search; None: this client has none
    _core: ClientCore  # decides when to search again (`discovery_schedule`)
    _transport: ClientTransport  # knows why a member cannot be reached
    _begin_turn: Callable[[], None]  # called before an event for the core
    _close: Callable[[errors.ClusterLost], Awaitable[None]]  # for a cluster that is gone for good

    def __post_init__(self) -> None:
        self._search: asyncio.Task[None] | None = None
        self._logged: set[str] = set()  # why searches failed; each reason is logged once

    def start(self) -> None:
        """Start a search, unless one is in progress."""
        if self._rediscover is not None and self._search is None:
            self._search = start_task(self._find_members(self._rediscover), "find the members")

    def cancel(self) -> None:
        """Stop the search that is in progress, if any."""
        if self._search is not None:
            self._search.cancel()

    async def _find_members(self, rediscover: Rediscover) -> None:
        try:
            found = await rediscover()
            self._core.absence = self._unreachable_reason()
            if found:
                self._begin_turn()
                self._core.update_addresses(found, boottime())
        except errors.ClusterLost as error:
            self._search = None  # this task, which closing must not cancel
            await self._close(error)
        except (errors.RayconsError, RuntimeError) as error:
            # RuntimeError: the search gets no thread.
            self._core.absence = str(error)
            if self._core.absence not in self._logged:
                self._logged.add(self._core.absence)
                # The errors of operations give the reason. What this client renews for itself, such
                # as the lease of a worker that has finished its task, ends in silence.
                _log.info("cannot find the members: %s", error)
            if isinstance(error, errors.Unreachable):
                self._begin_turn()
                self._core.discovery_failed(boottime())
        finally:
            self._search = None

    def _unreachable_reason(self) -> str:
        """Why this client cannot reach the known members; empty if unknown."""
        reasons = {id: self._transport.why_unreachable(id) for id in self._core.routing.addresses}
        known = [f"member {id} ({why})" for id, why in reasons.items() if why is not None]
        return f"this client cannot reach {', '.join(known)}" if known else ""
