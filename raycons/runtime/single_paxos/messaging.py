"""Messages between the actors of a synod, with recording, delays and losses."""

import asyncio
import contextlib
from collections.abc import Coroutine
from pathlib import Path
from random import SystemRandom
from typing import Any

from raycons.charts.events import Kind
from raycons.consensus.paxos.messages import describe, shortened
from raycons.errors import Unavailable
from raycons.runtime.cluster.markers import data_root
from raycons.runtime.member.ray_support.lookup import actor_named
from raycons.runtime.single_paxos.recording import Recording
from raycons.runtime.single_paxos.spec import Envelope, SynodSpec


def synod_directory(spec: SynodSpec) -> Path:
    """The synod's data directory on this host."""
    return data_root(spec.settings.path) / spec.name


class Messenger:
    """Sends and receives the messages of one actor.

    Args:
        spec: the synod.
        id: the actor's number among those of its kind.
        name: the actor's name in charts.
    """

    def __init__(self, spec: SynodSpec, id: int, name: str) -> None:
        self.recording = Recording(synod_directory(spec), name)
        self._id = id
        self._spec = spec
        self._settings = spec.settings
        self._actors: dict[str, Any] = {}
        self._random = SystemRandom()
        self._tasks: set[asyncio.Task[None]] = set()

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Send or ask in the background."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def wrap(self, what: Any, to: str) -> Envelope:
        """Create and record a message to send now."""
        envelope = Envelope(self.recording.next_message(), self._id, what)
        self.recording.write(Kind.SENT, describe(what), envelope.id, to)
        return envelope

    async def simulate_delivery(self) -> bool:
        """Wait for the delay of a message; returns whether it arrives."""
        least, most = self._settings.delay_s
        if most:
            await asyncio.sleep(self._random.uniform(least, most))
        return self._random.random() >= self._settings.loss

    def unwrap(self, envelope: Envelope, sender: str) -> Any:
        """Record and decode a received message."""
        self.recording.write(Kind.RECEIVED, describe(envelope.what), envelope.id, sender)
        return envelope.what

    async def call(self, name: str, method: str, *arguments: Any) -> Envelope | None:
        """The answer of the actor `name`. If it is unreachable, that is like a lost message."""
        import ray

        with contextlib.suppress(Unavailable, ray.exceptions.RayError):
            if self._actors.get(name) is None:  # a handle stays valid after a restart
                self._actors[name] = await asyncio.to_thread(actor_named, self._spec.actor(name))
            if (actor := self._actors[name]) is not None:
                answer: Envelope | None = await getattr(actor, method).remote(*arguments)
                return answer
        return None

    def record_learned(self, chosen: bytes) -> None:
        self.recording.write(Kind.CHOSEN, f"chosen {shortened(chosen)}")
