"""No key expires earlier than its time to live after its put was first sent.

The oracle checks that keys expire by replicated time. This compares that with virtual time.
"""

from collections.abc import Callable

from raycons.lab.simulation.world import Violation, World
from raycons.runtime.state_machines.kv.coordination import PutAttached

ROUNDING_S = 0.001  # replicated time has whole microseconds


class KeyExpiryChecker:
    """Checks the keys with a time to live of all clients."""

    def __init__(self, world: World, drift: float, jumped_s: Callable[[], float]) -> None:
        """`jumped_s` returns the sum of all jumps of the members' clocks so far."""
        self.expired = 0
        self._world = world
        self._drift = drift
        self._jumped_s = jumped_s
        self._sent_at: dict[bytes, float] = {}  # by token, on the fastest clock

    def on_sent(self, write: PutAttached) -> None:
        """A client begins a put."""
        self._sent_at[write.put.value] = self._fastest_now()

    def on_expired(self, write: PutAttached) -> None:
        """The first replica deletes the key of this put."""
        self.expired += 1
        age_s, ttl_s = self._fastest_now() - self._sent_at.pop(write.put.value), write.ttl_us / 1e6
        if age_s < ttl_s - ROUNDING_S:
            raise Violation(
                "keys-last",
                f"{write.put.key!r} had {ttl_s:.3f} s to live, but expired {age_s:.3f} s after its "
                "put was sent, including all drift and jumps of clocks",
            )

    def _fastest_now(self) -> float:
        """The time on a clock that no sequence of leaders can outrun."""
        return self._world.now * (1 + self._drift) + self._jumped_s()
