"""A model of a job over files: the real decisions, in processes that end, sleep and wake anywhere.

The cluster is a few dictionaries that can lose their last writes, or all. After each step, a reader
checks the output. `settle` then runs the job to its end, and compares it with the inputs.
"""

from collections import Counter, deque
from collections.abc import Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import count
from typing import Any, NamedTuple

import msgspec
from greenlet import getcurrent, greenlet

from raycons.errors import FileChanged, FileUnreachable, OutputUnreachable, UnitFailed
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.map_batches.core.attempt import CallStuck, Rules, ShardAttempt
from raycons.features.jobs.map_batches.core.blame import Blame, Death, Limits
from raycons.features.jobs.map_batches.core.contract import Input, Overtaken
from raycons.features.jobs.map_batches.core.format import (
    FAILED,
    PARTS,
    RECORD,
    SUCCESS,
    FailedRow,
    OutputRecord,
    Round,
    Success,
    file_name,
)
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.core.runs import (
    IfVanished,
    Request,
    UnitEnd,
    begin_run,
    finish_run,
)
from raycons.features.jobs.map_batches.core.slots import CallSlots, OpenShard
from raycons.features.jobs.map_batches.starting import BEGIN_TRIES
from raycons.features.jobs.maps.core.blame import DeathCause
from raycons.features.jobs.maps.core.streaks import WHOLE, FailedCall, Streak, Undecided
from raycons.features.jobs.maps.provenance import CodeVersion, IfChanged
from raycons.features.user_functions.symptoms import storage_symptom_of
from tests.features.jobs.map_batches.model_workers import Services, Worker, Workers
from tests.features.jobs.map_batches.model_world import (
    PLAN,
    Content,
    Function,
    JsonCodec,
    MemoryCalls,
    MemoryInput,
    MemoryStore,
    Row,
    decode_content,
)

LAST_SECOND = 4  # writes that the archive may lack
MAX_STEPS = 5000

content_of = cache(decode_content)


class UnitState(NamedTuple):
    run: int = 0  # the one under way; 0: none
    end: UnitEnd | None = None
    saved: tuple[int, Blame] | None = None  # after the run that has saved it
    last_death: Death | None = None


class Cluster(NamedTuple):
    """What the log has."""

    id: int = 0
    function: Function = Function("")
    retry: str = ""
    selected: tuple[Shard, ...] = ()
    last_step: tuple[str, int, int] | None = None  # the record's id and run, and a token
    ended: object = None  # the last one that has ended
    units: dict[Shard, UnitState] = {}  # noqa: RUF012  replaced, and never changed


@dataclass(eq=False)
class Process:
    kind: str
    body: Any
    shard: Shard | None = None
    run: int = 0
    is_asleep: bool = False  # given up for dead
    next_step: str = ""

    @property
    def can_sleep(self) -> bool:
        """No store deletes on condition, so a run's own steps must not sleep before a deletion."""
        is_deleting = self.next_step == "delete"
        return self.kind == "worker" or (self.kind == "last step" and not is_deleting)


@dataclass
class Model:
    """One job. The fields up to `join_dies` are its settings."""

    disk: dict[str, File]
    function: Function = field(default_factory=lambda: Function("first"))
    torn: set[Row] = field(default_factory=set)
    if_changed: IfChanged = "keep"
    if_vanished: IfVanished = "delete"
    batch_size: int = 2
    concurrency: int = 1
    attempts: int = 0  # the default
    part_s: float = 2.0
    part_bytes: int = 1000  # a call returns one
    join_dies: bool = False
    cluster: Cluster = field(default_factory=Cluster)
    called: list[Row] = field(default_factory=list)
    processes: list[Process] = field(default_factory=list)
    deaths: int = 0
    saves: int = 0
    has_had_broken_workers: bool = False

    def __post_init__(self) -> None:
        self.store = MemoryStore(self._step)
        self.services = Services()
        self.workers = Workers(self.services)
        self._main = getcurrent()
        self._archive: deque[Cluster] = deque([self.cluster], LAST_SECOND)
        self._numbers = count(1)
        self._checked = 0
        self._seen: dict[str, Content] = {}
        self._tags: dict[str, str] = {}

    # --- processes --------------------------------------------------------------------------------

    def _step(self, name: str) -> None:
        if getcurrent() is not self._main:
            self._main.switch(name)
            if any(it.body is getcurrent() for it in self.processes if it.kind == "worker"):
                self.services.check(name)

    def _spawn(self, kind: str, body: Callable[[], None], *unit: Any) -> Process:
        self.processes.append(process := Process(kind, greenlet(body), *unit))
        return process

    def advance(self, process: Process) -> None:
        """Let a process take one step, and check the output."""
        process.next_step = process.body.switch()
        if isinstance(process.next_step, DeathCause):
            self.kill(process, process.next_step)
        elif process.body.dead:
            self.processes.remove(process)
        if self._checked != self.store.changes:
            self._checked = self.store.changes
            self.check()

    def kill(self, process: Process, cause: DeathCause | None) -> None:
        """End a process; without a `cause`, its scheduler has ended it."""
        self.give_up(process, cause)
        self.processes.remove(process)
        process.body.throw()

    def give_up(self, process: Process, cause: DeathCause | None = DeathCause.LOST) -> None:
        """The cluster takes a process for dead. It can still be advanced."""
        process.is_asleep = True
        if process.shard is not None and self.unit(process.shard).run == process.run:
            self.deaths += cause is not None
            before = self.unit(process.shard).last_death
            death = before if cause is None else Death(process.run, cause, "killed")
            self._change(process.shard, run=0, last_death=death)

    def break_worker(self) -> None:
        """All further calls of the newest worker raise."""
        for worker in self.workers.all[-1:]:
            worker.is_broken = self.has_had_broken_workers = True

    def awake(self, kind: str = "") -> list[Process]:
        return [each for each in self.processes if not each.is_asleep and kind in ("", each.kind)]

    # --- the cluster ------------------------------------------------------------------------------

    def unit(self, shard: Shard) -> UnitState:
        return self.cluster.units.get(shard, UnitState())

    def _write(self, **changes: Any) -> None:
        self._archive.append(self.cluster)
        self.cluster = self.cluster._replace(**changes)

    def _change(self, shard: Shard, **changes: Any) -> None:
        self._write(units=self.cluster.units | {shard: self.unit(shard)._replace(**changes)})

    def _release(self, is_released: Callable[[UnitEnd], bool], **changes: Any) -> None:
        units = {
            shard: UnitState() if unit.end and is_released(unit.end) else unit
            for shard, unit in self.cluster.units.items()
        }
        self._write(units=units, **changes)

    def lose(self, *, everything: bool) -> None:
        """Ray ends, and the cluster loses its last writes, or all. Its processes may sleep on."""
        self.cluster = Cluster(next(self._numbers)) if everything else self._archive[0]
        self.workers = Workers(self.services)
        for process in self.processes:
            process.is_asleep = True
        for process in [each for each in self.processes if not each.can_sleep]:
            self.kill(process, None)
        for shard, unit in self.cluster.units.items():
            if unit.run:
                self._change(shard, run=0, last_death=Death(unit.run, DeathCause.LOST, "lost"))
        self._archive = deque([self.cluster], LAST_SECOND)

    def edit_input(self, path: str, file: File | None) -> None:
        self.disk.pop(path, None)
        self.disk |= {} if file is None else {path: file}

    def retry(self) -> None:
        if (step := self.cluster.last_step) is not None:
            step = *step[:2], next(self._numbers)
        retry = f"{self.cluster.id}/{next(self._numbers)}"
        self._release(lambda end: end != UnitEnd(), retry=retry, last_step=step)

    def schedule(self, workers: int = 2) -> None:
        """Start what the coordinator would."""
        cluster = self.cluster
        missing = [shard for shard in cluster.selected if self.unit(shard).end is None]
        waiting = [shard for shard in missing if not self.unit(shard).run]
        for shard in self.workers.runnable(waiting, is_busy=bool(self.awake("worker"))):
            if len(self.awake("worker")) < workers:
                self._change(shard, run=(run := next(self._numbers)))
                work = partial(
                    self._work, shard, run, self.cluster, *self.workers.begin(shard, self.attempts)
                )
                self._spawn("worker", work, shard, run)
        is_due = cluster.last_step not in (None, cluster.ended)
        if is_due and not missing and not self.awake("last step"):
            self._spawn("last step", partial(self._finish, cluster))

    # --- what the processes do --------------------------------------------------------------------

    def request(self) -> Request:
        files, code = sorted(self.disk.values()), CodeVersion(self.function.code)
        return Request("job", files, code, self.if_changed, self.if_vanished)

    def input(self, shard: Shard) -> Input:
        return MemoryInput(shard, self.disk, self.torn, self._step)

    def output(self, codec: JsonCodec) -> Output:
        return Output(self.store, codec)

    def start_program(self) -> Process:
        return self._spawn("program", self._program)

    def _program(self) -> None:
        function, redo = self.function, self.if_changed == "redo"
        request = self.request()
        for _ in range(BEGIN_TRIES):
            with suppress(Overtaken):
                work = begin_run(self.output(JsonCodec()), request, lambda: PLAN)
                break
        else:
            raise AssertionError("the program was overtaken each time")
        self._step("map")
        is_mended = function != self.cluster.function
        for process in self.awake("worker") if is_mended else ():
            self.give_up(process, None)
        if is_mended:
            self.workers = Workers(self.services)
        step = work.record.id, work.record.run, next(self._numbers)
        self._release(
            lambda end: is_mended and (redo or end != UnitEnd()),
            function=function,
            selected=(*work.shards,),
            last_step=None if work.is_complete else step,
        )

    def calls(self, opened: OpenShard, *arguments: Any) -> MemoryCalls:
        return MemoryCalls(*arguments)

    def _attempt(
        self, opened: OpenShard, run: int, began: Cluster, worker: Worker, streak: Streak
    ) -> UnitEnd:
        def die(is_overdue: bool = False) -> None:
            self._main.switch(DeathCause.OVERDUE if is_overdue else DeathCause.CRASH)

        rules = Rules(
            Round(CodeVersion(began.function.code), began.retry),
            self.batch_size,
            self.concurrency,
            Limits(self.attempts or 1),
            part_s=self.part_s,
            part_bytes=self.part_bytes,
        )
        shard = opened.shard
        attempt = ShardAttempt(
            opened,
            rules,
            self.input(shard),
            self.output(JsonCodec(die) if self.join_dies else JsonCodec()),
            self.calls(
                opened,
                began.function,
                shard.file.version,
                self._step,
                die,
                self.called,
                self.services,
                worker,
            ),
            _Unit(self, shard, run, began.id, streak),
        )
        return UnitEnd(has_failed_rows=bool(attempt.run().failures))

    def _slots(self, streak: Streak) -> CallSlots:
        return CallSlots(self.concurrency, self.part_bytes, streak, nullcontext(), lambda: None)

    def _work(self, shard: Shard, run: int, began: Cluster, worker: Worker, streak: Streak) -> None:
        opened = self._slots(streak).open(shard, lambda: None)
        try:
            end: UnitEnd | None = self._attempt(opened, run, began, worker, streak)
        except Overtaken, CallStuck, Undecided:
            end = None
        except (FileUnreachable, OutputUnreachable) as error:
            end, time = None, self.services.now
            call = FailedCall(storage_symptom_of(error), repr(error), time, time)
            streak.free_retry((self.workers.units[shard], WHOLE), call, 1, 1)
        except (FileChanged, UnitFailed) as error:
            end = UnitEnd(failure=FailedRow(shard.file.path, None, repr(error), ""))
        self._step("store")
        unit, now = self.unit(shard), self.cluster
        if end and not unit.end and (now.id, now.function) == (began.id, began.function):
            self._change(shard, end=end, saved=None)  # also that of a worker that was given up
        if unit.run == run:
            self._change(shard, run=0)
            self.workers.end(shard, worker, streak, has_result=end is not None)

    def _finish(self, began: Cluster) -> None:
        assert began.last_step is not None
        ends = {file_name(each): self.unit(each).end or UnitEnd() for each in began.selected}

        def check_batch() -> None:
            self._step("fence")
            if self.cluster.last_step != began.last_step:
                raise Overtaken("another round")

        with suppress(Overtaken):
            output = self.output(JsonCodec())
            ending = finish_run(output, *began.last_step[:2], ends, check_batch)
            self._step("end")
            if self.cluster.last_step == began.last_step:
                for shard in [each for each in began.selected if file_name(each) in ending.again]:
                    self._change(shard, end=None)
                if not ending.again:
                    self._write(ended=began.last_step)

    # --- checks -----------------------------------------------------------------------------------

    def visible(self) -> dict[str, Content]:
        """What a reader of `**/*.parquet` finds."""
        files = self.store.files
        return {name: content_of(files[name][0]) for name in files if name.endswith(".parquet")}

    def check(self) -> None:
        """What holds at any moment."""
        visible, files = self.visible(), self.store.files
        rows = Counter(row[:2] for each in visible.values() for row in each.results)
        assert max(rows.values(), default=1) == 1, "a reader sees a row twice"
        for name, now in visible.items():
            before = self._seen.get(name)
            if before is not None and before.footer.input == now.footer.input:
                kept = {row[:2] for row in now.results} >= {row[:2] for row in before.results}
                is_other_code = {*before.footer.code} != {*now.footer.code}
                assert kept or (is_other_code and self.if_changed == "redo"), "a file lost rows"
        tags = {name: files[name][1] for name in visible}
        if SUCCESS in files:
            listed = msgspec.json.decode(files[SUCCESS][0], type=Success)
            assert listed.files == sorted(visible), "_SUCCESS lists other files than there are"
            inputs = {each.footer.input for each in visible.values()}
            whole = {(file.path, n) for file in inputs for n in range(file.size)}
            if self.if_vanished == "delete":  # a vanished input may have been unfinished
                assert rows.keys() == whole, "_SUCCESS, and rows are missing"
            assert len({each.schema for each in visible.values()}) == 1, "two schemas"
            record = msgspec.json.decode(files[RECORD][0], type=OutputRecord)
            assert listed.run == record.run or tags == self._tags, "a change before _SUCCESS went"
        self._seen, self._tags = visible, tags

    def run(self, workers: int = 2, until: Callable[[], bool] = lambda: False) -> None:
        """Without faults, until nothing is left to do."""
        for step in range(MAX_STEPS):
            self.schedule(workers)
            if until() or not (awake := self.awake()):
                return
            self.advance(awake[step % len(awake)])
        raise AssertionError("the job does not end")

    def run_program(self) -> None:
        program = self.start_program()
        while program in self.processes:
            self.advance(program)

    def wake_all(self) -> None:
        while sleepers := [each for each in self.processes if each.is_asleep]:
            self.advance(sleepers[0])

    def settle(self) -> None:
        """Run the job to its end, and check that the output is that of the present inputs."""
        self.run_program()
        self.run()
        self.wake_all()
        if any(end.failure for each in self.cluster.selected if (end := self.unit(each).end)):
            self.retry()  # an input has changed while it was read, and then changed back
            self.run()
        self.check_end()

    def check_end(self) -> None:
        found = [row for each in self.visible().values() for row in each.results]
        found = [row for row in found if self.if_vanished == "delete" or row.path in self.disk]
        every = {(file.path, n) for file in self.disk.values() for n in range(file.size)}
        missing = every - {row[:2] for row in found}
        assert all(self.disk[row.path].version == row.version for row in found), "an old version"
        assert missing <= self.function.bad | self.torn, f"good rows are missing: {missing}"
        if self.if_changed == "redo":
            assert {row.code for row in found} <= {self.function.code}, "rows of other code"
        assert {row for row in self.failed_rows() if row[0] in self.disk} == missing
        assert (SUCCESS in self.store.files) == (not missing), "_SUCCESS is wrong"
        assert len({each.schema for each in self.visible().values()}) == 1, "two schemas"

    def failed_rows(self) -> dict[tuple[str, int | None], str]:
        """The errors in `_failed`, by row."""
        files = [self.store.files[name][0] for name in self.store.walk(FAILED)]
        rows = [msgspec.json.decode(line) for each in files for line in each.splitlines()]
        return {(row["file"], row["number"]): row["error"] for row in rows}

    def leftovers(self) -> list[str]:
        return [name for name in self.store.walk(PARTS) if not name.startswith(f"{PARTS}/_")]


class _Unit:
    def __init__(self, model: Model, shard: Shard, run: int, cluster: int, streak: Streak) -> None:
        self.number, self.streak = model.workers.units[shard], streak
        self._model, self._shard, self._cluster = model, shard, cluster
        self.run, self.last_death = run, model.unit(shard).last_death

    def load(self) -> Blame | None:
        saved = self._model.unit(self._shard).saved
        return saved and saved[1]

    def save(self, blame: Blame) -> None:
        model = self._model
        model._step("save")
        saved = model.unit(self._shard).saved
        if model.cluster.id == self._cluster and (saved is None or saved[0] <= self.run):
            model.saves += 1
            model._change(self._shard, saved=(self.run, blame))

    def count(self, rows: object) -> None:
        pass

    def fence(self) -> None:
        self._model._step("fence")
        unit = self._model.unit(self._shard)
        if unit.run != self.run or unit.end or self._shard not in self._model.cluster.selected:
            raise Overtaken("superseded")
