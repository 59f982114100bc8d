"""Records a real cluster, by asking its members for their events a few times a second.

A killed member loses its events since the last request. The records of its peers replace most of
them: the messages received from it, and the loss of its connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from msgspec.structs import replace

from raycons.charts.events import Event, Kind
from raycons.runtime.client.background import background
from raycons.runtime.member.clock import time_of_day
from raycons.runtime.member.monitoring.trace_recorder import (
    MAX_MESSAGES_PER_POLL,
    member_label,
    separate_roles,
)
from raycons.trace.pairing import merge_histories
from raycons.trace.trace import Trace

if TYPE_CHECKING:
    from raycons.features.api.blocking import Cluster
    from raycons.features.api.handle import AsyncCluster
    from raycons.runtime.member.spec import TraceEvents
    from raycons.runtime.transport.contract import PeerId

POLL_INTERVAL_S = 0.2  # between two requests
ANSWER_TIMEOUT_S = 2.0


def record(cluster: Cluster | AsyncCluster, *, messages: int = 20_000) -> Recording:
    """Record a running cluster until the end of the `with` block, or until `stop()`.

    A cluster can have one recording at a time.

    Args:
        cluster: a handle, from `raycons.start` or `raycons.connect`.
        messages: the maximum number of messages. Requests and syncs are recorded until it is
            reached, and roles, faults and commits always. Busy members only report a sample.

    >>> with record(cluster) as trace:        # doctest: +SKIP
    ...     cluster.transfer_leader()
    >>> trace.elections                       # doctest: +SKIP
    """
    return Recording(cluster.name, cluster.uuid, messages)


class ProcessEvents:
    """The events of one process of a member."""

    def __init__(self, began_s: float) -> None:
        self.began_s = began_s
        self.events: list[Event] = []


class Recording(Trace):
    """A trace that is empty until the recording stops."""

    def __init__(self, name: str, uuid: str, messages: int) -> None:
        super().__init__([])
        self._name, self._uuid = name, uuid
        self._messages_left = messages
        self._members: dict[PeerId, Any] = {}  # the actors
        self._processes: dict[PeerId, list[ProcessEvents]] = {}
        self._silent: set[PeerId] = set()
        background().run(self._poll())
        self._began_s = time_of_day()
        self._task: asyncio.Task[None] | None = background().run(self._begin())

    def stop(self) -> Trace:
        """Stop the recording, which is a complete trace afterwards."""
        if self._task is not None:
            background().run(self._end(self._task))
            self._task = None
            histories = assemble_histories(self._processes, self._silent)
            since = [[_relative_to(e, self._began_s) for e in history] for history in histories]
            self.events = merge_histories(since, complete=False)
            self.end_s = time_of_day() - self._began_s
        return self

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()

    # --- on the background loop -------------------------------------------------------------------

    async def _begin(self) -> asyncio.Task[None]:
        return asyncio.create_task(self._poll_forever())

    async def _end(self, task: asyncio.Task[None]) -> None:
        task.cancel()
        await asyncio.wait([task])
        await self._poll()

    async def _poll_forever(self) -> None:
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            await self._poll()

    async def _poll(self) -> None:
        """Ask all current members."""
        from raycons.runtime.cluster.naming import running_members
        from raycons.runtime.member.ray_support.rediscovery import find_members

        ids = await asyncio.to_thread(running_members, self._name)
        unknown = [id for id in ids if id not in self._members]
        found = await find_members(self._name, self._uuid, unknown)
        self._members.update((id, each.handle) for id, each in found.items())
        duties = {id: each.introduction.duty for id, each in found.items()}
        self.roles = {**self.roles, **separate_roles(duties)}
        await asyncio.gather(
            *(self._poll_member(id, member) for id, member in self._members.items())
        )

    async def _poll_member(self, id: PeerId, member: Any) -> None:
        import ray

        most = min(MAX_MESSAGES_PER_POLL, self._messages_left)
        try:
            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                told: TraceEvents = await member.witness.remote(most, id not in self._processes)
        except TimeoutError, ray.exceptions.RayError:
            self._silent.add(id)  # it may be restarting; its next answer shows whether it did
            return
        self._silent.discard(id)
        processes = self._processes.setdefault(id, [])
        if not processes or processes[-1].began_s != told.began_s:
            processes.append(ProcessEvents(told.began_s))
        processes[-1].events += told.events
        said = sum(event.kind in (Kind.SENT, Kind.RECEIVED) for event in told.events)
        self._messages_left = max(0, self._messages_left - said)


def _relative_to(event: Event, began_s: float) -> Event:
    return replace(event, at_s=max(0.0, event.at_s - began_s))


def assemble_histories(
    processes: dict[PeerId, list[ProcessEvents]], silent: set[PeerId]
) -> list[list[Event]]:
    """One history for each member, with a crash event between its processes.

    Args:
        processes: the processes of each member in order.
        silent: the members that did not answer the last request.
    """
    lost = [
        event
        for lives in processes.values()
        for life in lives
        for event in life.events
        if event.kind is Kind.NOTE and event.peer
    ]
    histories = []
    for id, lives in processes.items():
        name = member_label(id)
        history: list[Event] = []
        for number, life in enumerate(lives):
            if number:
                history.append(_crash(name, history, lost, life.began_s))
                history.append(Event(life.began_s, name, Kind.RESTARTED))
            history += life.events
        if id in silent and any(e.peer == name and e.at_s > history[-1].at_s for e in lost):
            history.append(_crash(name, history, lost, float("inf")))
        histories.append(history)
    return histories


def _crash(name: str, history: Sequence[Event], lost: Sequence[Event], before_s: float) -> Event:
    """The end of a process: when a peer noticed it, or else after its last event."""
    last_s = history[-1].at_s if history else before_s
    noticed = [e.at_s for e in lost if e.peer == name and last_s <= e.at_s < before_s]
    return Event(min(noticed, default=last_s), name, Kind.CRASHED)
