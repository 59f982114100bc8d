"""Keeps the participants of blocking code off raycons' own event loop, which renews the leases.

Their methods may block, or make blocking calls to raycons. They all run on one second loop, so that
a participant can keep a connection from one transaction to the next.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from raycons.consensus.commitment.recovery import Prepared
from raycons.features.transactions.participants import Away, Participant
from raycons.runtime.client.background import background

_ATTRIBUTES = ("address", "identity", "precedence", "commits_alone", "commit_validates_reads")


class OnSecondLoop(Participant):
    """Stands for a user's participant; it has the attributes that the last call has left there."""

    def __init__(self, participant: Participant) -> None:
        self._participant = participant

    async def prepare(self, name: str) -> None:
        await self.call(lambda it: it.prepare(name))

    async def commit(self, name: str) -> None:
        await self.call(lambda it: it.commit(name))

    async def roll_back(self, name: str) -> None:
        await self.call(lambda it: it.roll_back(name))

    async def prepared(self) -> Sequence[Prepared]:
        return await self.call(lambda it: it.prepared())

    async def has_written(self) -> bool:
        return await self.call(lambda it: it.has_written())

    async def commit_alone(self) -> None:
        await self.call(lambda it: it.commit_alone())

    async def call[T](self, method: Callable[[Participant], Awaitable[T]]) -> T:
        """Await the method on the second loop.

        A cancellation is passed on, and the method's end is awaited: after a timeout, `roll_back`
        must not begin while `prepare` still runs.
        """
        here, there = asyncio.get_running_loop(), background().for_user()
        ended: asyncio.Future[asyncio.Task[T]] = here.create_future()
        task: asyncio.Task[T]

        def begin() -> None:
            nonlocal task
            task = there.spawn(self._call_there(method))
            task.add_done_callback(lambda it: here.call_soon_threadsafe(ended.set_result, it))

        def cancel() -> None:
            task.cancel()

        there.loop.call_soon_threadsafe(begin)
        is_cancelled = False
        while not ended.done():
            try:
                await asyncio.shield(ended)
            except asyncio.CancelledError:
                is_cancelled = True
                there.loop.call_soon_threadsafe(cancel)
        try:
            return ended.result().result()
        except Away:
            if is_cancelled:  # too late for the method; but its caller must not try again
                raise asyncio.CancelledError from None
            raise

    async def _call_there[T](self, method: Callable[[Participant], Awaitable[T]]) -> T:
        participant = self._participant
        try:
            return await method(participant)
        finally:
            for name in _ATTRIBUTES:
                if hasattr(participant, name):
                    setattr(self, name, getattr(participant, name))


async def apply[T](function: Callable[[Participant], T], participant: Participant) -> T:
    """Call a function that runs the participant's code, as pickling does, where its methods run."""
    if not isinstance(participant, OnSecondLoop):
        return function(participant)

    async def call(it: Participant) -> T:
        return function(it)

    return await participant.call(call)
