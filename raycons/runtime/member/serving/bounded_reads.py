"""Reads that any member answers from its own state, if that state is recent enough.

Such a read names a revision that the state must include: the newest one that its client has seen.
It may also limit the age of the state. A member that is behind asks the leader for its commit
index, as for a linearizable read, which also brings the missing entries. After `WAIT_S` it refuses,
and the client asks the leader itself.

The age needs no clock of another host. The member notes its own time before it sends the question
to the leader. Once it has applied the index in the answer, its state includes everything that was
acknowledged before that time. To count from the receipt of the answer would make the state look
younger than it is.

While reads with a limit arrive, the member asks again when half of the limit has passed, so that
none of them waits. It also asks soon after each change, so that a member that served no such read
before a partition knows the age of its state. Without changes it does not, and the group stays
idle.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from raycons.config import MemberSettings
from raycons.consensus.contract import NEVER, ReadContext, Replica
from raycons.consensus.quorum import Index
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocol import Read, RefusalCode, Refused
from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.state_machines.contract import Machine
from raycons.runtime.transport.contract import ClientId

WAIT_S = 0.05  # how long a read waits for a member that is behind
CHANGES_S = 1.0  # how long after a change, at most, a member checks the age of its state


class _PendingRead(NamedTuple):
    arrived: float
    client: ClientId
    read: Read


@dataclass(eq=False, repr=False)
class BoundedStalenessReads:
    """The reads with a bound at one member."""

    _replica: Replica
    _machine: Machine
    _state: WriteBehindState
    _ports: EnginePorts
    _lag_s: Callable[[float], float]  # returns how long ago the member had news from a leader
    # answers a read, given the age of the state and the time
    _answer_read: Callable[[ClientId, Read, float, float], None]
    _settings: MemberSettings

    def __post_init__(self) -> None:
        self._waiting: deque[_PendingRead] = deque()
        # Everything acknowledged before this time is in the state.
        self._current_at = -NEVER
        # What decides which of the reads that wait can be answered, when they were last looked at.
        self._progress: tuple[int, float, int] | None = None
        # At most one question to the leader is open, or answered with an index not applied yet.
        self._question: ReadContext = 0  # counts down, because those of other reads count up
        self._asked_at: float | None = None
        self._index: Index | None = None  # the answer
        self._ask_again = False
        self._included: Index = 0  # the last answer that was applied
        self.check_at = 0.0  # when to look for changes since then
        self.in_use = False  # whether `serve` and `next_deadline` have anything to do

    def _update_use(self) -> None:
        self.in_use = bool(self._waiting) or self._index is not None

    def handle_read(self, client: ClientId, read: Read, now: float) -> None:
        """Answer the read, or let it wait until the state is recent enough."""
        asked = _PendingRead(now, client, read)
        if self._replica.incoming:
            self._refuse(asked, "its state is being replaced by a snapshot")
        elif self._is_recent_enough(asked):
            self._answer(asked, now)
            if read.max_lag_s is not None and now - self._current_at > read.max_lag_s / 2:
                self._request_read_index(now)
        elif len(self._waiting) >= self._settings.max_pending_reads:
            bound = self._settings.max_pending_reads
            text = f"its limit is {bound} reads waiting for a more recent state"
            self._ports.respond(client, Refused(read.request, RefusalCode.OVERLOADED, 0, text))
        else:
            self._waiting.append(asked)
            self.in_use = True
            self._request_read_index(now)

    def serve(self, now: float) -> None:
        """Answer the reads for which the state is recent enough by now, and refuse old ones."""
        if self._index is not None and self._index <= self._state.applied[0]:
            assert self._asked_at is not None
            self._current_at = max(self._current_at, self._asked_at)
            self._included = self._index
            self._asked_at = self._index = None
        progress = self._machine.revision, self._current_at, self._replica.incoming
        if progress != self._progress:
            self._progress = progress
            self._serve_waiting(now)
        while self._waiting and now >= self._waiting[0].arrived + WAIT_S:
            asked = self._waiting.popleft()
            self._refuse(asked, self._shortfall(asked.read, now))
        self._ask_again = bool(self._waiting) and self._asked_at is None
        self._update_use()

    def _serve_waiting(self, now: float) -> None:
        waiting, self._waiting = self._waiting, deque()
        for asked in waiting:
            if self._replica.incoming:
                self._refuse(asked, "its state is being replaced by a snapshot")
            elif self._is_recent_enough(asked):
                self._answer(asked, now)
            else:
                self._waiting.append(asked)

    def tick(self, now: float) -> None:
        """Ask the leader after changes, or if its last answer was too early for a waiting read."""
        if now >= self.check_at:
            self.check_at = now + CHANGES_S
            self._ask_again |= self._replica.commit > self._included
        if self._ask_again:
            self._ask_again = False
            self._request_read_index(now)

    def next_deadline(self) -> float:
        """When to call `tick` and `serve` for reads that wait, if no event comes first."""
        if self._ask_again:
            return 0.0
        return self._waiting[0].arrived + WAIT_S if self._waiting else NEVER

    # --- the leader's answers ---------------------------------------------------------------------

    def _request_read_index(self, now: float) -> None:
        if self._asked_at is None:
            self._question -= 1
            self._asked_at = now
            self._replica.read(self._question, now)

    def confirmed(self, question: ReadContext, index: Index) -> None:
        """The leader answered: `index` includes everything acknowledged before the question."""
        if question == self._question and self._asked_at is not None:
            self._index = index
            self.in_use = True

    def failed(self, question: ReadContext, reason: str, now: float) -> None:
        """No leader answered, so the reads that wait are refused at once."""
        if question == self._question and self._asked_at is not None:
            self._asked_at = self._index = None
            waiting, self._waiting = self._waiting, deque()
            self.in_use = False
            for asked in waiting:
                self._refuse(asked, f"{self._shortfall(asked.read, now)}, and {reason}")

    def leader_changed(self) -> None:
        """The index of an earlier leader may never be reached, so ask the next one."""
        self._asked_at = self._index = None
        self._ask_again = self.in_use = bool(self._waiting)

    def disconnected(self, client: ClientId) -> None:
        """The client's connection ended."""
        if self._waiting:
            self._waiting = deque(asked for asked in self._waiting if asked.client != client)
            self._update_use()

    # --- answers ----------------------------------------------------------------------------------

    def _is_recent_enough(self, asked: _PendingRead) -> bool:
        """Whether the state includes everything that the read requires."""
        read = asked.read
        if self._machine.revision < read.revision:
            return False
        if read.max_lag_s is None:
            return True
        # As with leases, the margin allows for a clock that runs too slowly.
        margin = self._replica.settings.lease_margin
        return asked.arrived - self._current_at <= read.max_lag_s * (1 - margin)

    def _answer(self, asked: _PendingRead, now: float) -> None:
        read = asked.read
        if read.max_lag_s is None:
            lag_s = self._lag_s(now)
        else:
            lag_s = max(0.0, asked.arrived - self._current_at)
        self._answer_read(asked.client, read, lag_s, now)

    def _refuse(self, asked: _PendingRead, text: str) -> None:
        refusal = Refused(asked.read.request, RefusalCode.UNAVAILABLE, self._replica.leader, text)
        self._ports.respond(asked.client, refusal)

    def _shortfall(self, read: Read, now: float) -> str:
        """What the state lacks for `read`."""
        if self._machine.revision < read.revision:
            return f"its state ends at revision {self._machine.revision}, before {read.revision}"
        if self._current_at > -NEVER:
            return f"its state may be {now - self._current_at:.3f} s old"
        heard_s = self._lag_s(now)
        if heard_s == NEVER:
            return "it has not heard from a leader since it started"
        return f"its state's age is unknown; it last heard from a leader {heard_s:.3f} s ago"
