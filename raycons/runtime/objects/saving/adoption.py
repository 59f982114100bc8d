"""Replaces the copies of all members with that of one, which sends it through the log.

That is due in two cases:

- The copies were found to differ. The object stays stopped, but the upgrade that resumes it begins
  from the copy whose results callers got. That copy is sent at once, since a restart would lose it.
- The log has reached format 10. Until then, copies could differ without stopping, so the rules of
  `determinism` begin with one of them.

No call runs meanwhile. The leader sends its copy, unless that differs from what the log says.
Another member takes over after a silence. A member whose copy differs sends it only if an upgrade
has waited in vain. If the sender cannot take a snapshot, each member keeps its own copy.
"""

from secrets import randbits

from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.saving.checkpoints import Checkpoints
from raycons.runtime.state_machines.kv.objects import CopyPart

SILENCE_S = 3.0
HEARTBEAT_S = 1.0  # of a sender that is still taking its snapshot
PIECES_PER_PART = 8
UNCONFIRMED = (
    "the object may not match the results that callers got last, because no member had that copy"
)


class Adoption:
    """One member's part in it.

    Attributes:
        is_due: whether the members wait for a copy. The log decides this.
        is_unconfirmed: whether the adopted copy is known to differ from the results in the log.
    """

    def __init__(self, checkpoints: Checkpoints, host: Host) -> None:
        self._checkpoints, self._host = checkpoints, host
        self._own = 0  # the `sender` of this member's attempt
        self.reset()

    def reset(self) -> None:
        """The member has another copy."""
        self.is_due = self.is_unconfirmed = False
        self._sender = 0  # of the latest attempt in the log
        self._parts: list[bytes] = []
        self._heard_at = self._host.now()
        self._wanted_at: float | None = None  # by an upgrade

    def begin(self) -> None:
        """The log has made it due."""
        if not self.is_due:
            self.reset()
            self.is_due = True

    def note_upgrade(self) -> None:
        """An upgrade has to wait."""
        if self._wanted_at is None:
            self._wanted_at = self._host.now()

    def take(self, part: CopyPart) -> bytes | None:
        """The log has this part. Returns the snapshot once it is complete; b"" if there is none."""
        if self.is_due and part.number == 0 and part.sender != self._sender:
            self._sender, self._parts, self._checkpoints.offered = part.sender, [], None
        if not self.is_due or (part.sender, part.number) != (self._sender, len(self._parts)):
            return None
        self._parts.append(part.data)
        self._heard_at = self._host.now()
        if not part.is_last:
            return None
        data, self._checkpoints.offered = b"".join(self._parts), None
        self.reset()
        self.is_unconfirmed, self._own = part.differs, 0
        return data

    def has_work(self, instance: Instance) -> bool:
        """Whether a copy should be sent, by this member or another one."""
        schedule = self._checkpoints.schedule
        return self.is_due or not (instance.is_deterministic or schedule.problem or schedule.lost)

    def due_part(self, instance: Instance, time_us: int, *, is_leader: bool) -> CopyPart | None:
        """What this member should propose, if it `has_work`."""
        checkpoints, now = self._checkpoints, self._host.now()
        if self.is_due and self._sender == self._own != 0:
            return self._next_part(instance, time_us)
        if checkpoints.comparison.differs:
            may_begin = now > max(self._heard_at, self._wanted_at or now) + 2 * SILENCE_S
        else:
            is_silent = self.is_due and now > self._heard_at + SILENCE_S
            may_begin = is_silent or (is_leader and not self._sender)
        if not may_begin or checkpoints.is_comparing:
            return None
        self._own = self._own or 1 + randbits(62)
        return CopyPart(self._own, 0)

    def _next_part(self, instance: Instance, time_us: int) -> CopyPart | None:
        checkpoints, number = self._checkpoints, len(self._parts)
        if checkpoints.offered is None and not checkpoints.is_busy:
            checkpoints.begin(instance, time_us, for_adoption=True)
        if (pieces := checkpoints.offered) is None:
            is_due = self._host.now() > self._heard_at + HEARTBEAT_S
            return CopyPart(self._own, number) if is_due else None
        first = PIECES_PER_PART * sum(map(bool, self._parts))
        data, end = b"".join(pieces[first : first + PIECES_PER_PART]), first + PIECES_PER_PART
        return CopyPart(self._own, number, data, end >= len(pieces), checkpoints.comparison.differs)
