"""What the cluster holds about transactions, as `features/transactions/records.py` keeps it there.

The store itself is simulated elsewhere. Here it is always correct, and sometimes silent.
"""

from collections import Counter
from collections.abc import Collection, Sequence

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import (
    CoordinatorId,
    TransactionId,
    began_at,
    coordinator_of,
)
from raycons.consensus.commitment.recovery import ABANDONED_S, Mark, forgettable
from raycons.lab.simulation.world import Violation, World

TTL_S = 3.0  # of a coordinator's lease
DAY_S = 86_400.0
MARK_EVERY_S = 3600.0


class DecisionStore:
    """The cluster's records about transactions."""

    def __init__(self, world: World, events: Counter[str]) -> None:
        self.away_until = 0.0
        self.open: dict[TransactionId, Sequence[str]] = {}
        self.days = 0  # that have passed without any transaction
        self._world = world
        self._events = events
        self._decisions: dict[TransactionId, tuple[Outcome, int]] = {}  # with their revisions
        self._leases: dict[CoordinatorId, float] = {}  # when they end
        self._living_since: dict[CoordinatorId, float] = {}
        self._marks: list[Mark] = []
        self._revision = 0
        self._forgotten: TransactionId = ""  # the last one whose decision was deleted
        self._ever: dict[TransactionId, Outcome] = {}  # also those that were deleted

    @property
    def wall_s(self) -> float:
        """The time of day, on which all clocks agree."""
        return self._world.now + self.days * DAY_S

    def decision(self, id: TransactionId) -> Outcome | None:
        """The first decision, even if it was deleted since: what must hold."""
        return self._ever.get(id)

    def decide(
        self, id: TransactionId, outcome: Outcome, databases: Sequence[str] = ()
    ) -> Outcome | None:
        """Write the outcome if there is none, and return the one that holds.

        None: the decision may have been deleted since.
        """
        if id not in self._decisions and id <= self._forgotten:
            self._events["decided too late"] += 1
            return None
        return self._decide(id, outcome, databases)

    def _decide(self, id: TransactionId, outcome: Outcome, databases: Sequence[str]) -> Outcome:
        if id in self._decisions:
            found = self._decisions[id][0]
            self._events["decided by another"] += found is not outcome
            return found
        self._world.log_event("decide", id, outcome)
        self._revision += 1
        self._decisions[id] = outcome, self._revision
        self._ever.setdefault(id, outcome)
        if databases:
            self.open[id] = databases
        return outcome

    def abort_if_undecided(self, id: TransactionId) -> Outcome:
        """Write ABORT if there is no decision, because the coordinator seems to be dead."""
        coordinator = coordinator_of(id)
        if (
            id not in self._decisions
            and coordinator in self.live_coordinators()
            and self._living_since[coordinator] < began_at(id)
            and self.wall_s - began_at(id) < ABANDONED_S
        ):
            raise Violation("the-living-are-left-alone", f"{id} of {coordinator} is aborted")
        return self._decide(id, Outcome.ABORT, ())

    def decisions(self, ids: Collection[TransactionId]) -> dict[TransactionId, Outcome]:
        return {id: self._decisions[id][0] for id in ids if id in self._decisions}

    def close(self, ids: Collection[TransactionId]) -> None:
        """Note that these transactions have ended everywhere."""
        for id in ids:
            self.open.pop(id, None)

    def forget(self, still_open: Collection[TransactionId]) -> None:
        if self._marks and self.wall_s - self._marks[-1].at < MARK_EVERY_S:
            return
        up_to = forgettable(self._marks, self.wall_s)
        for id, (_, revision) in [*self._decisions.items()]:
            if revision <= up_to and id not in still_open:
                del self._decisions[id]
                self._forgotten = max(self._forgotten, id)
                self._events["decisions forgotten"] += 1
        self._marks = [mark for mark in self._marks if mark.revision >= up_to]
        self._marks.append(Mark(self.wall_s, self._revision))

    # --- coordinators -----------------------------------------------------------------------------

    def renew(self, id: CoordinatorId) -> None:
        """List a coordinator as living, for a while."""
        if id not in self.live_coordinators():
            self._living_since[id] = self.wall_s
        self._leases[id] = self._world.now + TTL_S

    def leave(self, id: CoordinatorId) -> None:
        """End a coordinator's lease."""
        self._leases.pop(id, None)

    def live_coordinators(self) -> set[CoordinatorId]:
        return {id for id, end in self._leases.items() if end > self._world.now}
