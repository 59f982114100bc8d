"""Decides when a member copies registers, and when it leaves that to another one.

Any voter can continue a change of members. The member that received the request begins at once, the
others after a while without progress. If several copy at the same time, the one that is behind
pauses. Nothing here affects safety: see `copying` for that.
"""

from random import Random

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import NEVER
from raycons.consensus.paxos.caspaxos.messages import Epoch, Key
from raycons.consensus.paxos.caspaxos.proposer import Proposer
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.caspaxos.copying import RegisterCopier


class CopyTimer:
    """When to continue another member's change, or to repeat a step."""

    def __init__(self, proposer: Proposer, random: Random) -> None:
        self.due = NEVER
        self._proposer = proposer
        self._random = random
        self._reached: dict[ReplicaId, Key] = {}  # how far other members have copied in this epoch

    def clear(self) -> None:
        """A new epoch has begun."""
        self.due, self._reached = NEVER, {}

    def wait_for_others(self, now: float) -> None:
        """Give another member time to make progress."""
        self.due = now + self._proposer.step_patience_s * self._random.uniform(1.0, 3.0)

    def wait_for_answers(self, now: float) -> None:
        """Give this member's present step time to complete."""
        self.due = now + self._proposer.step_patience_s * self._random.uniform(1.0, 2.0)

    def note_position(self, member: ReplicaId, reached: Key) -> bool:
        """`member` has copied the registers up to `reached`; returns whether that is progress."""
        if reached <= self._reached.get(member, b""):
            return False
        self._reached[member] = reached
        return True


class PacedCopier(RegisterCopier):
    """A copier that pauses, and repeats the copies that timed out."""

    def __init__(
        self, proposer: Proposer, configuration: Configuration, epoch: Epoch, random: Random
    ) -> None:
        super().__init__(proposer, configuration, epoch, random)
        self._failed: set[Key] = set()  # the registers that the proposer gave up
        self._paused = False

    def resume(self, now: float) -> None:
        self._paused = False
        failed, self._failed = self._failed & self._left, set()
        self._copy(failed, now)
        super().resume(now)

    def ask(self, acceptor: ReplicaId) -> None:
        if not self._paused:
            super().ask(acceptor)

    def yield_to(self, reached: Key) -> bool:
        """Pause after this page if another member's copy is ahead; returns whether it is."""
        is_ahead = reached > self._after and not self._inheriting
        self._paused |= is_ahead
        return is_ahead

    def gave_up(self, key: Key) -> None:
        """No quorum accepted the copy of a register in time; `resume` tries it again."""
        self._failed.add(key)
