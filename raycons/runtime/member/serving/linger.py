"""Decides when a busy leader waits for more commands before it proposes an entry.

An entry costs the members about as much CPU time as fifteen small commands in it. So if the
leader's CPU is the limit, fuller entries shorten every queue. Otherwise, waiting only adds latency.

The leader waits for half of the clients that recently had a command pending at the same time. The
members then commit for one half, while the other half reads its answers and sends again.

With separate roles, each replica waits instead, and for all of its clients: an entry passes through
three times as many members, and the other replicas' entries keep them busy meanwhile.

Commands also wait, whatever the load, if their member has used up its slots (`window_share`).
"""

from collections.abc import Callable, Iterable, Sequence
from itertools import islice

from raycons.consensus.configuration import Duty
from raycons.consensus.contract import NEVER
from raycons.runtime.member.serving.gathering import (
    MAX_COMMANDS,
    SMALL_BYTES,
    Arrival,
    sharing_session,
)
from raycons.runtime.member.serving.requests import ClientRequest
from raycons.runtime.member.serving.window_share import WindowShare

# Waiting lowers the load that started it, so it ends at a much lower one.
HIGH_LOAD = 0.85
LOW_LOAD = 0.5
MAX_WAIT_S = 0.01
MIN_COMMANDS = 12  # fewer are not worth a wait
SHARE = 0.5  # of the concurrent clients, in one entry
DECAY = 0.98  # of the target, with each proposal
REPLICA_WAIT_S = 0.025
REPLICA_MIN_COMMANDS = 4
REPLICA_SHARE = 1.0


class Linger:
    """The wait for a fuller entry."""

    def __init__(
        self,
        in_flight: Callable[[], Iterable[Sequence[ClientRequest]]],
        window: WindowShare,
        duty: Duty,
    ) -> None:
        self._in_flight = in_flight
        self._window = window
        self._target = 0.0  # how many commands to wait for
        self._busy = False
        self.until = NEVER  # the end of the current wait
        self.min_commands, self.share = MIN_COMMANDS, SHARE  # the simulator has few clients
        self._wait_s = MAX_WAIT_S
        if duty == Duty.REPLICA:
            self._wait_s = REPLICA_WAIT_S
            self.min_commands, self.share = REPLICA_MIN_COMMANDS, REPLICA_SHARE

    def set_load(self, load: float) -> None:
        self._busy = load >= (LOW_LOAD if self._busy else HIGH_LOAD)
        if not self._busy:
            self._target = 0.0

    def wants_more(self, count: int) -> bool:
        """Whether this many commands are too few for an entry."""
        return self._target >= self.min_commands and count < self._target

    def holds(self, gathered: Sequence[Arrival], now: float) -> bool:
        """Whether these commands should wait, which begins the wait."""
        count = len(gathered)
        until = now + self._wait_s if self.wants_more(count) else self._window.next_entry_at
        if now >= until or now >= self.until or count >= MAX_COMMANDS:
            return False
        if any(len(message.payload) > SMALL_BYTES for _, message in gathered):
            return False
        if sharing_session(gathered[-1][1].payload) is None:  # decoding all would cost too much
            return False
        self.until = min(self.until, until)
        return True

    def release(self, gathered: Sequence[Arrival]) -> None:
        """End the wait before these commands are proposed, and set the next target."""
        self.until = NEVER
        if not self._busy:
            return
        # Count clients, because the commands of one client never share an entry.
        clients = {client for client, _ in gathered}
        for origins in islice(self._in_flight(), MAX_COMMANDS):
            clients.update([client for client, _ in origins])
            if self.share * len(clients) >= MAX_COMMANDS:
                break
        # A target that was missed is outdated: clients have left, or send less often.
        remembered = min(DECAY * self._target, len(gathered))
        self._target = min(max(self.share * len(clients), remembered), MAX_COMMANDS)
