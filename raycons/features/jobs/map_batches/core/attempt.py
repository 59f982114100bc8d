"""One attempt of a shard: reads its rows, calls the function, and publishes the shard's file.

Rules of this file
- The data file alone commits. It is the shard's result, whoever wrote it, so an attempt looks for
  it first. If its failed rows get another try, the next generation has its rows and the new ones.
- A part says which rows it has, and needs no record in the cluster. An attempt goes on with parts
  that have no row in common, whoever wrote them. They are deleted only after the data file exists.
- `call_queue` finds the rows that raise, and `blame` those that kill their worker. Calls with
  results of an odd type are repeated, and then count as if they had raised.
- A result stays in memory until it is written: a failed write is retried, and no call begins
  meanwhile. An attempt that has to end early first waits for its calls, and writes a part.
- Each call needs one of the worker's `slots`, which other open shards share.
- An attempt that finds its assumptions broken raises Overtaken, and the next one looks again.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from raycons.errors import FileChanged, FileUnreachable, OutputUnreachable, UnitFailed
from raycons.features.jobs.input_files.tables.shards import BadRow
from raycons.features.jobs.map_batches.core.batching import Batch, batches_of, last_row_of
from raycons.features.jobs.map_batches.core.blame import Blame, Limits, Step
from raycons.features.jobs.map_batches.core.call_queue import CallQueue
from raycons.features.jobs.map_batches.core.call_records import RowDigester, record_call
from raycons.features.jobs.map_batches.core.conflicts import odd_rows
from raycons.features.jobs.map_batches.core.contract import (
    Calls,
    Computed,
    Input,
    Outcome,
    Postponed,
    Raised,
    Returned,
    SchemaConflict,
    Stuck,
    Unit,
)
from raycons.features.jobs.map_batches.core.format import (
    Failure,
    Footer,
    Round,
    file_name,
    parts_folder,
)
from raycons.features.jobs.map_batches.core.output import Output, Piece, Summary
from raycons.features.jobs.map_batches.core.ranges import (
    EVERYTHING,
    Range,
    Ranges,
    merged,
    singles,
    size,
    within,
    without,
)
from raycons.features.jobs.map_batches.core.slots import MAX_DELAYED, OpenShard, Usage
from raycons.features.jobs.maps.core.blame import MIN_DEATHS
from raycons.features.jobs.maps.core.retries import RetryCounts, common_errors
from raycons.features.jobs.maps.core.streaks import Undecided
from raycons.features.jobs.maps.storage.row_records import UnitRows
from raycons.util.backoff import doubled
from raycons.util.masking import masked

WRITE_RETRY_S, MAX_WRITE_RETRY_S = 1.0, 15.0  # doubles
PROBE_ROWS = 100_000  # that are read at most, to find a probe far from the failed rows
COUNT_S = 1.0  # between two reports of the rows
HELD_POLL_S = 0.05  # between two looks at the calls of other shards, while failures are held
PART_BYTES = 96 << 20
MAX_TRACEBACKS = 100  # in one footer
MAX_LONG_ERRORS, SHORT_ERROR_CHARS = 10_000, 100  # a million rows of a shard may fail
FIRST_FAILURES = 10  # are written at once if no row has succeeded, so that the job can pause early


class CallStuck(Exception):
    """All is saved, and the process has to end, because a call does not."""


class Rules(NamedTuple):
    """The options that an attempt follows."""

    round: Round
    batch_size: int
    concurrency: int = 1
    limits: Limits = Limits()
    delays_s: tuple[float, ...] = (0.0,)
    max_failed: int = 0
    schema: bytes = b""  # that the user has given
    part_s: float = 10.0  # results wait in memory for so long at most
    part_bytes: int = PART_BYTES


class ShardAttempt:
    """Call `run` once. It raises Overtaken, CallStuck, Undecided, and errors of the storage."""

    def __init__(
        self,
        opened: OpenShard,
        rules: Rules,
        source: Input,
        output: Output,
        calls: Calls,
        unit: Unit,
    ) -> None:
        self._shard, self._rules = opened.shard, rules
        self._opened, self._slots = opened, opened.slots
        self._source, self._output, self._calls, self._unit = source, output, calls, unit
        self._blame = self._saved_blame = Blame(rules.round)
        self._record = output.record_for(self._shard, [rules.round.code], may_be_old=True)
        # What is durable:
        self._pieces: list[Piece] = []
        self._done: Ranges = ()
        self._failures: dict[int, Failure] = {}
        # What the next part gets:
        self._results: dict[Ranges, Computed] = {}  # by the rows of their call
        self._results_bytes = self._total_bytes = 0  # the total includes the attempt's parts
        self._new_done: list[Range] = []
        self._new_failures: dict[int, Failure] = {}
        # After a conflict of types:
        self._odd: Ranges = ()  # the rows whose results were dropped
        self._expected: bytes | None = None  # the schema that each further result has to fit
        # The batches that were read:
        self._queue = CallQueue(
            unit, rules.limits.attempts, rules.batch_size, rules.delays_s, self._fail
        )
        self._digester = RowDigester(output.codec.encode_rows)
        self._running: dict[Batch, float] = {}  # with the time of its call
        self._is_last_pass = self._has_read_all = False  # over the input; in this pass
        self._common_errors: RetryCounts = {}  # of `_failures`
        self._error = ""  # of the first call that has failed for good
        self._part_at = self._count_at = calls.now()

    def run(self) -> Footer:
        """Bring the shard to its end; returns the footer of its data file."""
        self._take_blame()
        before = self._output.piece(file_name(self._shard))
        base = before if before is not None and self._is_usable(before.footer) else None
        if base is not None and self._is_final(base.footer):
            return self._end(base.footer)
        if before is not None and base is None:
            self._output.copy_aside(before.name, Summary.of(before), self._record)
        self._resume(base)
        wanted = EVERYTHING if base is None else singles(f.position for f in base.footer.failures)
        try:
            self._compute(wanted)
            self._report_usage(is_publishing=True)
            footer = self._retry_write(partial(self._publish, before))
        except Undecided, FileChanged, FileUnreachable:
            self._suspend()
            raise
        finally:  # the attempt is in a reference cycle, which the collector may free much later
            self._results = {}
        return self._end(footer)

    def blame_stuck(self, calls: Iterable[tuple[Batch, Stuck]]) -> None:
        """After `run` has raised: save that these calls end the process, and its error with it.

        Otherwise each later attempt would end in the same way.
        """
        for batch, outcome in calls:
            if batch in self._running:  # `run` has not seen it
                self._take(batch, outcome)
        self._announce("reading")

    # --- what earlier attempts have left ----------------------------------------------------------

    def _take_blame(self) -> None:
        saved, death = self._unit.load(), self._unit.last_death
        round = self._rules.round
        if saved is not None and round.accepts(saved.round) and round.groups == saved.round.groups:
            self._blame = self._saved_blame = saved
        self._blame = self._blame.after(death, self._rules.limits)
        if self._blame.step_deaths >= MIN_DEATHS:
            raise UnitFailed(
                f"{self._shard.file}: its workers died too often while {self._blame.step}"
                + (f"; the last one: {death.reason}" if death else "")
            )
        self._announce("reading")

    def _is_usable(self, footer: Footer) -> bool:
        return footer.source == self._shard and self._record.accepts(footer.code)

    def _is_final(self, footer: Footer) -> bool:
        standing = self._rules.round.standing(footer.round, footer.failures)
        return len(standing) == len(footer.failures)

    def _resume(self, base: Piece | None) -> None:
        parts = self._output.parts(parts_folder(self._shard))
        parts.sort(key=lambda each: -size(each.footer.done))
        for piece in parts if base is None else [base, *parts]:
            footer = piece.footer
            if self._is_usable(footer) and without(footer.done, self._done) == footer.done:
                self._pieces.append(piece)
                self._done = merged((*self._done, *footer.done))
                standing = self._rules.round.standing(footer.round, footer.failures)
                self._failures |= {each.position: each for each in standing}
                self._queue.reruns |= {it.position for it in footer.failures if it.is_transient}
        if cut := self._record.cut_of(self._shard.file):
            own = (range(*rows) for shard, *rows in cut.reruns if shard == self._shard.number)
            self._queue.reruns.update(*own)
        # One worker may have failed in a row in which another one has succeeded.
        left = without(singles(self._failures), self._done)
        self._failures = {at: self._failures[at] for rows in left for at in range(*rows)}
        self._common_errors = common_errors([each.error for each in self._failures.values()])

    def _try_suspects(self) -> None:
        blame, rules = self._blame, self._rules
        if blame.failure is not None and self._left(blame.suspects):
            self._fail(blame.failure)
        per_call = min(rules.batch_size, blame.rows_at_once)
        self._work(blame.suspects, per_call, min(rules.concurrency, blame.rows_at_once // per_call))
        self._write_part()
        self._blame = self._blame.without_suspects()

    def _announce(self, step: Step) -> None:
        """Save the blame if it has changed; a careful attempt also saves what is under way."""
        if self._blame.is_careful:
            in_calls = merged(rows for batch in self._running for rows in batch.positions)
            step = "reading" if in_calls else step  # the calls get the blame, whatever the step
            self._blame = replace(
                self._blame, run=str(self._unit.run), step=step, in_calls=in_calls
            )
        if self._blame != self._saved_blame:
            self._unit.save(self._blame)
            self._saved_blame = self._blame

    # --- calls ------------------------------------------------------------------------------------

    def _compute(self, wanted: Ranges) -> None:
        rules, queue, guidance = self._rules, self._queue, self._unit.streak.guidance
        queue.resume(self._blame.tries_by_row(), self._left(wanted))
        self._report_usage()
        if guidance.probe:
            self._probe(wanted)
        if self._blame.suspects:
            self._try_suspects()
        known = () if self._unit.streak.policy.is_strict else singles(queue.tries)
        self._work(without(queue.own_rows(guidance.requeued), known), 1, rules.concurrency)
        self._is_last_pass = True
        # Rows that may be bad run last, because they may break the worker again.
        self._work(without(wanted, singles(queue.tries)), rules.batch_size, rules.concurrency)
        for per_call, rows in queue.retries_by_size().items():
            self._work(rows, per_call, rules.concurrency)
        self._await_other_shards()
        self._retry_write(self._drop_odd_results)
        if self._odd:
            self._repeat_odd_rows()
        if queue.declined:
            self._unit.streak.declined.add(self._unit.number)
            raise Undecided
        if queue.held:
            raise Undecided

    def _probe(self, wanted: Ranges) -> None:
        """Call the function for one row; raises Undecided if one is left."""
        left, guidance = self._left(wanted), self._unit.streak.guidance
        is_last = self._unit.streak.policy.is_last_retry
        last = singles(at for at, n in self._queue.tries.items() if is_last(n))
        left = without(left, last) or left
        new = without(left, self._queue.own_rows(guidance.retries))
        for rows in filter(
            None, (new if guidance.probe == "new" else without(left, new)[:1], left)
        ):
            first = rows[0][0]
            if row := last_row_of(self._source.read(first), within(rows, 0, first + PROBE_ROWS)):
                self._work(row, 1, 1)
                raise Undecided

    def _await_other_shards(self) -> None:
        """Let the calls of other shards show whether the held failures are their rows' fault."""
        has_company = True
        while self._queue.held and has_company:
            self._call_all(iter(()), self._rules.concurrency)
            self._report_usage()
            if has_company := self._opened.expects_calls():
                self._calls.sleep(HELD_POLL_S)
            self._settle(())
            if self._is_part_due():
                self._write_part()
        if self._queue.ready or self._queue.delayed:
            self._call_all(iter(()), self._rules.concurrency)

    def _suspend(self) -> None:
        """Store all that the next attempt can use."""
        while self._running:
            self._await_calls(has_room=False)
            if self._is_part_due():
                self._write_part()
        self._write_part()
        self._blame = self._blame.with_tries(self._queue.tries)
        self._announce("reading")

    def _left(self, rows: Ranges) -> Ranges:
        queue = self._queue
        failed = singles([*self._failures, *self._new_failures, *queue.held, *queue.declined])
        return without(rows, merged((*self._done, *self._new_done, *failed)))

    def _work(self, rows: Ranges, per_call: int, concurrency: int) -> None:
        """Give each of these rows a result or a failure, which may be held. Raises Undecided."""
        if not (rows := self._left(rows)):
            return
        read = self._digester.watch(self._source.read(rows[0][0]))
        self._call_all(batches_of(read, rows, per_call, self._reject), concurrency)

    def _call_all(self, unread: Iterator[Batch], concurrency: int) -> None:
        self._has_read_all = False
        while not self._slots.must_stop:
            while len(self._running) < concurrency and self._has_ready(unread):
                if not self._opened.take_slot():
                    break
                if self._queue.decline_next():  # only now has the slot's previous call ended
                    self._report_usage()
                    continue
                if self._blame.suspects:  # the next death must not cost those that have succeeded
                    self._write_part()
                batch = self._queue.ready.popleft()
                self._running[batch] = self._calls.now()
                self._announce("reading")
                self._calls.start(batch)
            if not (self._running or self._queue.ready or self._queue.delayed):
                return
            # While the calls run, so that a GPU does not wait for the files.
            if self._is_part_due():
                self._write_part()
            if not self._blame.is_careful:
                self._has_ready(unread)
            self._await_calls(has_room=len(self._running) < concurrency)
        raise Undecided

    def _repeat_odd_rows(self) -> None:
        odd, self._odd = self._odd, ()
        self._work(odd, self._rules.batch_size, self._rules.concurrency)
        self._retry_write(self._drop_odd_results)
        if self._odd:  # another shard has stored the first schema meanwhile
            raise SchemaConflict("the results have no common types: return one, or pass schema=")

    def _has_ready(self, unread: Iterator[Batch]) -> bool:
        """Whether a batch can be called now; reads one if necessary."""
        queue = self._queue
        queue.end_delays(self._calls.now())
        while not queue.ready and len(queue.delayed) < self._rules.concurrency + MAX_DELAYED:
            self._announce("reading")
            if (batch := next(unread, None)) is None:
                self._has_read_all = True
                break
            queue.add(batch, self._calls.now())
        if queue.ready and not (batch := queue.ready[0]).digests:
            batch.digests = self._digester.digest(batch.pieces)
        return bool(queue.ready)

    def _await_calls(self, *, has_room: bool) -> None:
        queue, now, timeout_s = self._queue, self._calls.now(), COUNT_S
        if now - self._count_at >= COUNT_S:
            self._count()
        self._report_usage()
        if has_room and queue.ready:
            timeout_s = 0.0 if self._opened.may_call() else timeout_s
        elif has_room and queue.delayed:
            timeout_s = min(timeout_s, max(queue.delayed[0][0] - now, 0.0))
        ended = [(batch, self._checked(outcome)) for batch, outcome in self._calls.wait(timeout_s)]
        if any(isinstance(outcome, Stuck) for _, outcome in ended):
            self._slots.stop(is_stuck=True)
        self._settle(ended)
        if self._slots.is_stuck:
            self._write_part()
            self._blame = self._blame.with_tries(queue.tries)
            self._announce("reading")
            raise CallStuck

    def _settle(self, ended: Iterable[tuple[Batch, Outcome]]) -> None:
        with self._slots.lock:
            for batch, outcome in ended:
                self._take(batch, outcome)
            now = self._calls.now()
            self._queue.settle(now, next(reversed(self._running.values()), now))
        self._report_usage()

    def _report_usage(self, *, is_publishing: bool = False) -> None:
        queue, is_isolated = self._queue, self._blame.is_careful or bool(self._blame.suspects)
        if is_publishing:  # it reads its parts again
            usage = Usage(False, 0, 0, min(self._total_bytes, self._rules.part_bytes), is_isolated)
        else:
            has_batches = bool(queue.ready) or not (self._is_last_pass and self._has_read_all)
            counts = len(self._running), len(queue.delayed), self._results_bytes
            usage = Usage(has_batches, *counts, is_isolated)
        self._opened.update(usage)

    def _checked(self, outcome: Outcome) -> Outcome:
        if self._expected is not None and isinstance(outcome, Returned):
            try:
                self._expected = self._output.codec.unify([self._expected], outcome.results)
            except SchemaConflict as conflict:
                return Raised(f"SchemaConflict: {conflict}", "", is_final=True)
        return outcome

    def _take(self, batch: Batch, outcome: Outcome) -> None:
        attempts, began_at = self._rules.limits.attempts, self._running.pop(batch)
        match outcome:
            case Returned(results, size_bytes):
                call = record_call(batch.digests, self._output.codec.count_rows(results))
                self._results[batch.positions] = Computed(results, call)
                self._results_bytes += size_bytes
                self._total_bytes += size_bytes
                self._new_done += batch.positions
                self._queue.returned(batch, began_at, self._calls.now())
            case Postponed(delay_s):
                self._queue.postponed(batch, delay_s, self._calls.now())
            case Raised():
                self._queue.raised(batch, outcome, began_at, self._calls.now())
            case Stuck(error, traceback):
                self._blame = self._blame.suspecting(batch.positions, attempts, error, traceback)
                if self._blame.failure is not None:
                    self._fail(self._blame.failure)

    def _fail(self, failure: Failure) -> None:
        if not failure.is_transient:  # an outage must not pause the job as a broken function does
            self._error = self._error or failure.traceback or failure.error
        self._add_failure(failure)

    def _reject(self, row: BadRow) -> None:
        self._add_failure(Failure(row.position, f"FileDamaged: {row.cause}: {row.text}"))
        if self._is_part_due():  # the next good line may be far away
            self._write_part()
            self._announce("reading")

    def _add_failure(self, failure: Failure) -> None:
        earlier = len(self._failures) + len(self._new_failures)
        if earlier >= MAX_TRACEBACKS:
            failure = replace(failure, traceback="")
        if earlier >= MAX_LONG_ERRORS:
            failure = replace(failure, error=failure.error[:SHORT_ERROR_CHARS])
        self._new_failures[failure.position] = failure

    def _count(self) -> None:
        # Only the failures in parts: `failed()` lists each one that has paused the job.
        now = self._count_at = self._calls.now()
        busy_s = now - min(self._running.values()) if self._running else None
        done = size((*self._done, *self._new_done))
        failed = len(self._failures)
        self._report(UnitRows(done, failed, busy_s=busy_s, failures=self._common_errors))

    def _report(self, rows: UnitRows) -> None:
        self._unit.count(replace(rows, error=self._error, retried=self._queue.retried))

    # --- files ------------------------------------------------------------------------------------

    def _is_part_due(self) -> bool:
        rules, failed = self._rules, len(self._failures)
        limits = rules.max_failed, 0 if self._done or self._new_done else FIRST_FAILURES
        return (
            self._results_bytes >= rules.part_bytes
            or self._calls.now() - self._part_at >= rules.part_s
            or any(failed < limit <= failed + len(self._new_failures) for limit in limits)
        )

    def _drop_odd_results(self) -> None:
        """Raises SchemaConflict if they are not few."""
        if self._rules.schema or not self._results:
            return
        codec, pieces = self._output.codec, [each for each in self._pieces if each.footer.done]
        written = codec.unify([self._output.common_schema(b""), *(each.schema for each in pieces)])
        calls = ((rows, each.results) for rows, each in self._results.items())
        odd, schema = odd_rows(codec, written, size(self._done), calls)
        if odd:
            self._results = {rows: it for rows, it in self._results.items() if without(rows, odd)}
            self._new_done = [*without(merged(self._new_done), odd)]
            self._odd, self._expected = merged((*self._odd, *odd)), schema

    def _retry_write[T](self, write: Callable[[], T]) -> T:
        """Repeat a step until the output is reachable, or the batch no longer wants it."""
        streak, delay_s, has_failed = self._unit.streak, WRITE_RETRY_S, False
        try:
            while True:
                try:
                    return write()
                except OutputUnreachable as error:
                    streak.write_error = masked(str(error))
                    has_failed = True
                self._calls.sleep(delay_s)
                delay_s = doubled(delay_s, MAX_WRITE_RETRY_S)
                self._unit.fence()
        finally:
            if has_failed:  # otherwise the error is that of another shard
                streak.write_error = ""

    def _write_part(self) -> None:
        self._retry_write(self._try_write_part)

    def _try_write_part(self) -> None:
        self._drop_odd_results()
        if not (self._new_done or self._new_failures):
            return
        self._announce("writing")
        if self._new_failures:  # the cause may be no row, but that the batch has lost its program
            self._unit.fence()
        footer = self._footer([], self._new_failures)
        part = self._output.write_part(self._shard, self._sorted(), self._schema([]), footer)
        self._pieces.append(part)
        self._done = merged((*self._done, *footer.done))
        self._failures |= self._new_failures
        self._common_errors = common_errors([each.error for each in self._failures.values()])
        self._results, self._results_bytes, self._new_done, self._new_failures = {}, 0, [], {}
        self._blame, self._part_at = self._blame.after_progress(), self._calls.now()
        self._count()

    def _publish(self, before: Piece | None) -> Footer:
        self._announce("writing")
        footer = self._footer(self._pieces, self._failures | self._new_failures)
        if footer.failures:
            numbers = self._source.locate([each.position for each in footer.failures])
            located = zip(footer.failures, numbers, strict=True)
            footer = replace(footer, failures=(*(replace(f, number=n) for f, n in located),))
        if before is not None:
            footer = replace(footer, generation=before.footer.generation + 1)
        pieces = [each for each in self._pieces if each.footer.done]
        pieces.sort(key=lambda each: each.footer.done)
        self._output.publish(
            self._shard,
            pieces,
            self._sorted(),
            self._schema(pieces),
            footer,
            before=before,
            fence=partial(self._fence, footer),
        )
        return footer

    def _fence(self, footer: Footer) -> None:
        self._unit.fence()
        # A run changes the folder before the cluster hears of it, which may also forget that.
        self._output.record_for(footer.source, footer.code, may_be_old=False)

    def _end(self, footer: Footer) -> Footer:
        # Parts beside failed rows may be those of a later retry. The job's last step removes them.
        if not footer.failures:
            self._output.store.delete([each.name for each in self._pieces if "/" in each.name])
        done, failed = size(footer.done), len(footer.failures)
        errors = common_errors([each.error for each in footer.failures])
        self._report(UnitRows(done, failed, is_last=True, failures=errors))
        return footer

    def _sorted(self) -> Computed:
        calls = [self._results[rows] for rows in sorted(self._results)]
        results = [result for each in calls for result in each.results]
        return Computed(results, b"".join(each.calls for each in calls))

    def _schema(self, pieces: list[Piece]) -> bytes:
        """That of a file with these pieces and the results in memory."""
        if self._rules.schema:
            return self._rules.schema
        own = self._output.codec.unify([each.schema for each in pieces], self._sorted().results)
        return self._output.common_schema(own)

    def _footer(self, pieces: list[Piece], failures: dict[int, Failure]) -> Footer:
        """That of a file with these pieces and the results in memory."""
        round, footers = self._rules.round, [each.footer for each in pieces]
        done = merged([*self._new_done, *(rows for each in footers for rows in each.done)])
        code = [version for each in footers for version in each.code]
        code += [round.code] if self._new_done else []
        listed = (*(failures[at] for at in sorted(failures)),)
        file, number, total, span = self._shard
        return Footer(file, number, total, done, (*dict.fromkeys(code),), listed, round, span=span)
