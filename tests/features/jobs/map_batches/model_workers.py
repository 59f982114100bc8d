"""The model's clock, its outages, and the workers that outlive their shards, with the tracker."""

from collections import defaultdict
from dataclasses import dataclass
from itertools import count

from raycons.errors import FileUnreachable, OutputUnreachable
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.maps.core.attribution import FailureTracker
from raycons.features.jobs.maps.core.streaks import Streak, WorkerHealth, WorkerId


class Services:
    """The "api", the "input" and the "output", as workers reach them."""

    def __init__(self) -> None:
        self.now = 0.0
        self.refused = 0  # calls of the API
        self._back_at: dict[str, float] = {}

    def fail(self, service: str, seconds: float) -> None:
        self._back_at[service] = self.now + seconds

    def is_down(self, service: str) -> bool:
        return self.now < self._back_at.get(service, 0.0)

    def check(self, step: str) -> None:
        """Raise if a worker's step needs storage that is down."""
        if step == "read" and self.is_down("input"):
            raise FileUnreachable("503")
        if step in ("open", "walk", "stage", "publish", "delete") and self.is_down("output"):
            raise OutputUnreachable("503")


@dataclass(eq=False)
class Worker:
    """A process with a loaded model."""

    health: WorkerHealth
    is_broken: bool = False


class Workers:
    """Those of one coordinator. It does what `TriagePlanner` and the executor do."""

    def __init__(self, services: Services) -> None:
        self.tracker = FailureTracker()
        self.all: list[Worker] = []
        self.units: defaultdict[Shard, int] = defaultdict(count().__next__)
        self._services = services
        self._idle: list[Worker] = []
        self._runs: defaultdict[Shard, int] = defaultdict(int)

    def runnable(self, waiting: list[Shard], *, is_busy: bool) -> list[Shard]:
        """The shards that may begin. If nothing else happens, time passes until the next probe."""
        tracker, services = self.tracker, self._services
        is_idle = not is_busy and all(self.units[each] in tracker.parked for each in waiting)
        tracker.released.clear()
        tracker.tick(services.now, is_idle=is_idle)
        ready = [each for each in waiting if self.units[each] not in tracker.parked]
        if is_idle and tracker.parked and not ready:
            return self.runnable(waiting, is_busy=False)
        if tracker.probe_at is None:
            return ready
        if is_busy or not ready:
            return []
        services.now = max(services.now, tracker.probe_at)
        untried = [each for each in ready if self.units[each] not in tracker.tried]
        assert tracker.outage is not None
        tracker.outage.has_new_rows = bool(untried)
        if tracker.outage.fails_last_rows:
            tracker.outage, tracker.gives_up = None, True
        return [min(reversed(untried or ready), key=self._runs.__getitem__)]

    def begin(self, shard: Shard, attempts: int) -> tuple[Worker, Streak]:
        replaced = {each.worker for each in self.tracker.replacements}
        self._idle = [each for each in self._idle if each.health.id not in replaced]
        if not self._idle:
            self.all.append(Worker(WorkerHealth(WorkerId(pid=len(self.all)))))
        worker = self._idle.pop(0) if self._idle else self.all[-1]
        self._runs[shard] += 1
        guidance = self.tracker.guidance([self.units[shard]])._replace(limits_calls=attempts > 0)
        return worker, Streak(guidance, worker.health)

    def end(self, shard: Shard, worker: Worker, streak: Streak, *, has_result: bool) -> None:
        self.tracker.take(streak.report(), streak.guidance, self._services.now)
        self._idle.append(worker)
        if has_result:
            self.tracker.forget(self.units[shard])
