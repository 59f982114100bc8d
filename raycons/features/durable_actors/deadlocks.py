"""Finds cycles of methods that wait for each other, which would never end.

An actor runs one call after the other. So a method must not wait for a call of its own actor, and
the methods of several actors must not wait for each other:

    budget.spend  waits for  shop.sell  which waits for  budget.look  which cannot run before
    `spend` has ended

A method may make such a call if it does not wait for the answer. So nothing can be said before a
wait begins. An actor begins to `find_cycle` while calls wait behind a method that waits itself. It
asks the next actor for which calls its method waits, and that one asks the next, until a question
is back at the first. Each wait was there when the next one was found, and none of them can end
before the call in the queue has run, so this is a cycle.
"""

from collections.abc import Awaitable, Callable, Iterable

import msgspec

from raycons.errors import Deadlock
from raycons.features.durable_actors.waits import AwaitedCall


class WaitEdge(msgspec.Struct, frozen=True, array_like=True):
    """A method that waits for that of the next step."""

    actor: str  # its id in Ray
    method: str  # such as "budget.spend"
    has_queue: bool  # whether the awaited call waits behind this method, and is not the method


class WaitCycle(msgspec.Struct, frozen=True, array_like=True):
    """Methods that wait for each other."""

    steps: list[WaitEdge]
    task: str  # the call for which the last one waits, in the queue of the first one's actor

    def error(self, last: str) -> Deadlock:
        """The answer to the call that closes the cycle; `last` is its method."""
        first, *others = [step.method for step in self.steps]
        way = ", which waits for ".join([*others, last])
        return Deadlock(
            f"{first} waits for {way}, which cannot run until {first} has finished: a durable "
            "actor runs one call at a time. The last call was not run. Call the method on `self`, "
            "or do not wait for the result"
        )

    def is_ended_by(self, actor: str) -> bool:
        """Whether this actor answers the call in its queue with an error; the others do not."""
        return actor == min(step.actor for step in self.steps if step.has_queue)


Probe = Callable[[AwaitedCall, list[WaitEdge]], Awaitable[WaitCycle | None]]


async def find_cycle(
    steps: list[WaitEdge], waits: Iterable[AwaitedCall], ask: Probe
) -> WaitCycle | None:
    """The cycle to which these steps belong, if there is one.

    Args:
        steps: the methods so far, from that of the first actor to that of this one.
        waits: the calls for which the last one waits.
        ask: continues the search at the actor that runs a call.
    """
    passed = {step.actor for step in steps}
    for awaited in waits:
        if awaited.actor == steps[0].actor:
            return WaitCycle(steps, awaited.task)
        if awaited.actor not in passed:  # else a cycle without the first actor, which others find
            found = await ask(awaited, steps)
            if found is not None:
                return found
    return None
