"""A database as a participant: it keeps prepared transactions through crashes, and knows no ids.

It also holds prepared transactions of another cluster and of another program, which nobody here may
touch.
"""

from collections import Counter
from typing import NamedTuple

from raycons.consensus.commitment.coordinator import Outcome, Vote
from raycons.consensus.commitment.names import Name, TransactionId
from raycons.consensus.commitment.recovery import Prepared
from raycons.lab.simulation.world import Violation, World
from raycons.selftest.simulation.transactions.records import DecisionStore

CLUSTER = "6f0c"
FOREIGN = (str(Name("7a1b", "000000000001-5e1f9c0a", "p1")), "backup-17")


class FinishedTransaction(NamedTuple):
    """A prepared transaction that was finished."""

    name: str
    prepared_at: float
    outcome: Outcome


class Database:
    """One database, which judges each request that it carries out."""

    def __init__(
        self, address: str, world: World, records: DecisionStore, events: Counter[str]
    ) -> None:
        self.address = address
        self.away_until = 0.0
        self.outcomes: dict[TransactionId, Outcome] = {}
        self.prepared: dict[str, float] = dict.fromkeys(FOREIGN, 0.0)  # with the time
        self._world = world
        self._records = records
        self._events = events
        self._working: set[str] = set()  # the sessions that have written
        self.returned: set[str] = set()  # prepared again after their end
        self._unsent: list[FinishedTransaction] = []  # the last ends, which a standby may lack

    # --- the user's transaction -------------------------------------------------------------------

    def write(self, name: str) -> None:
        """A session writes, in the transaction that will have this name."""
        self._working.add(name)

    def prepare(self, name: str) -> Vote:
        """Prepare the work of a session, if the session still exists."""
        if name not in self._working:
            return Vote.YES if name in self.prepared else Vote.NO
        self._working.remove(name)
        self.prepared[name] = self._records.wall_s
        self._unsent.clear()
        id = self._id(name)
        if self._records.decision(id) is Outcome.ABORT:
            self._events["prepared after the abort"] += 1
        return Vote.YES

    def refuse(self, name: str) -> Vote:
        """Roll back instead of preparing, as after a conflict."""
        if name in self.prepared:
            return Vote.YES  # the request has arrived twice
        self._working.discard(name)
        return Vote.NO

    def commit_one_phase(self, name: str) -> Outcome:
        """Commit without a second phase, or return how that ended."""
        id = self._id(name)
        if name in self._working:
            self._working.remove(name)
            self.outcomes[id] = Outcome.COMMIT
            self._unsent.clear()
        return self.outcomes.get(id, Outcome.ABORT)

    # --- the end, from either side ----------------------------------------------------------------

    def finish(self, name: str, outcome: Outcome) -> bool:
        """Commit or roll back; returns False if this had already happened."""
        self._world.log_event("finish", self.address, name, outcome)
        if name in FOREIGN:
            raise Violation("own-names-only", f"{self.address}: {outcome} of {name}")
        if name not in self.prepared:
            return False
        id = self._id(name)
        decision = self._records.decision(id)
        if outcome is Outcome.COMMIT and decision is not Outcome.COMMIT:
            raise Violation("decided-before-commit", f"{self.address}: {name}, decided: {decision}")
        if outcome is Outcome.ABORT and decision is Outcome.COMMIT:
            raise Violation("all-or-nothing", f"{self.address}: roll back {name}, which committed")
        self._unsent.append(FinishedTransaction(name, self.prepared.pop(name), outcome))
        self.outcomes[id] = outcome
        return True

    def list_prepared(self) -> list[Prepared]:
        now_s = self._records.wall_s
        return [Prepared(name, now_s - at) for name, at in self.prepared.items()]

    # --- faults -----------------------------------------------------------------------------------

    def crash(self) -> None:
        """Lose all that is not prepared."""
        self._working.clear()

    def fail_over(self, count: int) -> None:
        """Continue on a standby that has not received the last `count` ends."""
        for end in reversed(self._unsent[-count:]):
            self.prepared[end.name] = end.prepared_at
            self.returned.add(end.name)
            del self.outcomes[self._id(end.name)]
            self._events["ends forgotten"] += 1
        self._unsent.clear()

    def oldest_s(self) -> float:
        """The age of the oldest part that is prepared, or may be prepared again."""
        times = [self.prepared[name] for name in self.own_prepared()]
        times += (end.prepared_at for end in self._unsent)
        return self._records.wall_s - min(times, default=self._records.wall_s)

    def own_prepared(self) -> list[str]:
        """What is still prepared, without the names of others."""
        return [name for name in self.prepared if name not in FOREIGN]

    def _id(self, name: str) -> TransactionId:
        return name.split(":")[2]
