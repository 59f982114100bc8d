"""Methods that wait for each other, without actors and Ray."""

import asyncio
from collections.abc import Mapping

import pytest

from raycons.features.durable_actors.deadlocks import WaitCycle, WaitEdge, find_cycle
from raycons.features.durable_actors.waits import AwaitedCall


class LocalCluster:
    """Actors whose methods wait for calls of others."""

    def __init__(self, **waits: str) -> None:
        """For each actor those whose calls its method awaits: "b!" if b runs the call, else "b"."""
        self.waits = waits

    def of(self, actor: str) -> list[AwaitedCall]:
        return [AwaitedCall(name, name.rstrip("!")) for name in self.waits[actor].split()]

    async def ask(self, awaited: AwaitedCall, steps: list[WaitEdge]) -> WaitCycle | None:
        actor = awaited.actor
        if actor not in self.waits:
            return None  # it is no durable actor
        step = WaitEdge(actor, f"{actor}.run", has_queue=not awaited.task.endswith("!"))
        return await find_cycle([*steps, step], self.of(actor), self.ask)

    def cycle(self, first: str) -> list[str]:
        """The actors of the cycle that `first` finds."""
        found = asyncio.run(
            find_cycle([WaitEdge(first, f"{first}.run", True)], self.of(first), self.ask)
        )
        return [] if found is None else [step.actor for step in found.steps]


@pytest.mark.parametrize(
    ("waits", "cycle"),
    [
        ({"a": "a"}, ["a"]),
        ({"a": "b!", "b": "a"}, ["a", "b"]),
        ({"a": "b", "b": "c! task", "c": "a"}, ["a", "b", "c"]),
        ({"a": "b!", "b": "c!", "c": ""}, []),
        ({"a": "b!", "b": "c!", "c": "b"}, []),  # b and c find that they wait for each other
        ({"a": "b! c!", "b": "", "c": "a"}, ["a", "c"]),
    ],
)
def test_an_actor_finds_the_cycles_that_it_belongs_to(
    waits: Mapping[str, str], cycle: list[str]
) -> None:
    assert LocalCluster(**waits).cycle("a") == cycle
