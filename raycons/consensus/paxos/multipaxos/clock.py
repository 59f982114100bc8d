"""A leader's clock, from which its entries take their replicated time.

The rule: if command A precedes B in the log, their replicated times differ by at most the real time
from the proposal of A until B is applied, apart from drift. So nothing expires early.

In Raft, an entry can commit only behind the entries that its leader saw. In Paxos, any open slot
before it may still go to another leader's command, which may be recent and yet carry an early time.
So an entry may advance the time only if no such command can take effect before it:

- if all earlier slots are chosen, or
- once an entry of this leader is chosen, because those of earlier leaders are void behind it (see
  `interpreter`).

Any other entry repeats the last chosen time. The clock restarts from there with each commit, up to
the leader's own first one. No command waits for this; the clock only loses about a round trip.
"""


class LeaderClock:
    """The replicated time during one leadership, which begins at the last chosen time."""

    __slots__ = ("_from_us", "_is_established", "_since")

    def __init__(self, chosen_us: int, now: float) -> None:
        self._from_us, self._since = chosen_us, now
        self._is_established = False  # whether an entry of this leader is chosen

    def read_us(self, now: float) -> int:
        return self._from_us + int((now - self._since) * 1e6)

    def stamp_us(self, open_slots: int, now: float) -> int:
        """The time for a new entry that has `open_slots` between it and the chosen prefix."""
        return self.read_us(now) if self._is_established or not open_slots else self._from_us

    def committed(self, chosen_us: int, is_own: bool, now: float) -> None:
        """The chosen prefix now ends with an entry of this time, which may be the leader's own."""
        # Before format 7, an earlier leader's entry can still overtake an established clock.
        if not self._is_established or chosen_us > self.read_us(now):
            self._from_us, self._since = chosen_us, now
            self._is_established |= is_own
