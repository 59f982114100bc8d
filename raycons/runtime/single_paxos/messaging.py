"""Messages between the actors of a synod, with recording, delays and losses."""

import asyncio
from pathlib import Path
from random import SystemRandom
from typing import Any

from raycons.charts.events import Kind
from raycons.consensus.paxos.messages import describe, shortened
from raycons.errors import Unavailable
from raycons.runtime.member.ray_support.lookup import actor_named
from raycons.runtime.single_paxos.recording import Recording
from raycons.runtime.single_paxos.spec import Envelope, SynodSpec
from raycons.runtime.store.directory import default_root


def synod_directory(spec: SynodSpec) -> Path:
    """The synod's data directory on this host."""
    root = Path(spec.settings.path) if spec.settings.path else default_root()
    return root / spec.name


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

    async def actor(self, name: str) -> Any:
        """The actor with this name; None if it has ended."""
        if name not in self._actors:
            loop = asyncio.get_running_loop()
            try:
                found = await loop.run_in_executor(None, actor_named, self._spec.actor(name))
            except Unavailable:
                return None
            if found is None:
                return None
            self._actors[name] = found  # the handle stays valid after a restart
        return self._actors[name]

    def record_learned(self, chosen: bytes) -> None:
        """Record that the actor learned the chosen value."""
        self.recording.write(Kind.CHOSEN, f"chosen {shortened(chosen)}")
