"""The decisions about shards hold in a model, and the model finds a planted bug for each rule."""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import ReadPlan
from raycons.features.jobs.map_batches.core import format as output_format
from raycons.features.jobs.map_batches.core import runs
from raycons.features.jobs.map_batches.core.attempt import ShardAttempt
from raycons.features.jobs.map_batches.core.blame import Blame
from raycons.features.jobs.map_batches.core.format import SUCCESS, Round
from raycons.features.jobs.map_batches.core.inventory import Inventory
from raycons.features.jobs.map_batches.core.output import Output, new_part_name
from raycons.features.jobs.maps.core.blame import DeathCause
from raycons.selftest.mutants.patch import Patch
from tests.features.jobs.map_batches.model import Model, Process
from tests.features.jobs.map_batches.model_stories import EDITED, A, B, run_story
from tests.features.jobs.map_batches.model_world import Function

ONE = File("/in/one", 8, "1")  # a single shard


def model_of(*files: File, **settings: Any) -> Model:
    model = Model({each.path: each for each in files}, **settings)
    model.run_program()
    return model


def rows(*numbers: int) -> frozenset[tuple[str, int]]:
    return frozenset((ONE.path, each) for each in numbers)


def at_each_step(make: Callable[[], Model], then: Callable[[Model, Process], None]) -> None:
    """Interrupt a job at its first step, another one at its second, and so on; each must settle."""
    for steps in range(1000):
        model = make()
        for _ in range(steps):
            model.schedule(1)
            if not model.awake():
                return
            model.advance(model.awake()[0])
        model.schedule(1)
        if model.awake():
            then(model, model.awake()[0])
            model.settle()
    raise AssertionError("the job does not end")


def put_to_sleep(model: Model, process: Process) -> None:
    if process.can_sleep:
        model.give_up(process)
    else:
        model.kill(process, None)


def run_again_and_wake(model: Model, when: str) -> None:
    """The sleepers wake "at once", or "before the last step" of the new run."""
    model.run_program()
    if when != "at once":
        model.run(until=lambda: bool(model.awake("last step")))
    model.wake_all()


WHEN = pytest.mark.parametrize("when", ["at once", "before the last step"])


# --- losses at each step --------------------------------------------------------------------------


@pytest.mark.parametrize("loss", ["crash", "preemption", "last second", "cluster"])
@pytest.mark.slow
def test_a_loss_at_any_step_repeats_only_the_rows_since_the_last_part(loss: str) -> None:
    def lose(model: Model, process: Process) -> None:
        model.kill(process, DeathCause.CRASH if loss == "crash" else DeathCause.LOST)
        if loss in ("last second", "cluster"):
            model.lose(everything=loss == "cluster")
        model.run()
        model.settle()
        assert len(model.called) <= ONE.size + 3 and not model.leftovers()

    at_each_step(lambda: model_of(ONE, batch_size=1, part_s=2.0), lose)


def test_results_wait_in_memory_only_up_to_a_size() -> None:
    model = model_of(ONE, batch_size=1, part_s=100.0, part_bytes=3)
    model.run(until=lambda: len(model.called) == 7)
    assert sum(name.endswith(".part") for name in model.leftovers()) == 2


def test_a_shard_whose_workers_live_saves_nothing() -> None:
    model = model_of(A, B, function=Function("a", raises=frozenset({(A.path, 3)})))
    model.settle()
    assert model.saves == 0


@WHEN
@pytest.mark.slow
def test_a_worker_that_wakes_after_an_edit_of_its_input_adds_no_row(when: str) -> None:
    def edit(model: Model, process: Process) -> None:
        put_to_sleep(model, process)
        model.edit_input(A.path, EDITED)
        run_again_and_wake(model, when)

    at_each_step(lambda: model_of(A, batch_size=6), edit)


@pytest.mark.slow
def test_a_worker_that_wakes_after_a_retry_takes_no_row_away() -> None:
    def retried() -> Model:
        model = model_of(ONE, function=Function("a", raises=rows(1, 2)))
        model.run()
        model.retry()
        return model

    def mend(model: Model, process: Process) -> None:
        put_to_sleep(model, process)
        model.function = Function("b")
        run_again_and_wake(model, "before the last step")

    at_each_step(retried, mend)


@pytest.mark.slow
def test_a_worker_that_wakes_after_redo_brings_no_old_rows_back() -> None:
    def redo(model: Model, process: Process) -> None:
        put_to_sleep(model, process)
        model.function = Function("second")
        run_again_and_wake(model, "at once")
        model.run()

    at_each_step(lambda: model_of(ONE, if_changed="redo"), redo)


@pytest.mark.slow
def test_the_parts_of_two_workers_are_joined_without_their_common_rows() -> None:
    def both(model: Model, process: Process) -> None:
        put_to_sleep(model, process)
        model.batch_size = 3
        model.run(until=lambda: any(each.next_step == "fence" for each in model.awake()))
        for second in model.awake():
            model.kill(second, None)
        model.wake_all()

    at_each_step(lambda: model_of(ONE, part_s=1.0), both)


@pytest.mark.slow
def test_a_program_can_die_at_any_step_while_the_job_runs() -> None:
    def edited() -> Model:
        model = model_of(A, B, batch_size=6)
        model.run()
        model.edit_input(A.path, EDITED)
        model.start_program()
        return model

    at_each_step(edited, lambda model, process: model.kill(process, None))


@pytest.mark.slow
def test_a_cluster_that_forgets_a_run_adds_no_row_of_the_run_before() -> None:
    model = model_of(A, B)
    before = model.cluster
    model.edit_input(B.path, None)
    model.settle()
    model.edit_input(B.path, B)
    model.cluster = before
    with suppress(AssertionError):  # it waits for the next program
        model.run()
    model.check()


def test_an_input_that_returns_to_its_first_version_runs_again() -> None:
    model = model_of(A)
    for file in (A, EDITED, A):
        model.edit_input(A.path, file)
        model.settle()


def test_inputs_are_cut_as_at_first(monkeypatch: pytest.MonkeyPatch) -> None:
    model = model_of(A)
    model.run(until=lambda: len(model.visible()) == 2)
    model.lose(everything=True)
    monkeypatch.setattr("tests.features.jobs.map_batches.model.PLAN", ReadPlan(shard_bytes=4))
    model.settle()
    assert len(model.visible()) == 3


def test_the_rows_of_a_vanished_input_stay_until_the_user_chooses() -> None:
    model = model_of(A, B, if_vanished="raise")
    model.settle()
    before = {**model.store.files}
    model.edit_input(B.path, None)
    with pytest.raises(BadArgument, match="has rows from /in/other/a"):
        model.run_program()
    assert model.store.files == before


def test_parts_of_other_code_are_refused_also_in_a_new_cluster() -> None:
    model = model_of(ONE, if_changed="raise")
    model.run(until=lambda: any(name.endswith(".part") for name in model.leftovers()))
    model.lose(everything=True)
    model.function = Function("second")
    with pytest.raises(BadArgument, match="a different version computed up to 4 rows"):
        model.run_program()


# --- blame ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("concurrency", [1, 3])
def test_each_kind_of_bad_row_fails_alone(concurrency: int) -> None:
    function = Function("a", rows(0), crashes=rows(2), hangs=rows(4), holds_gil=rows(7))
    model = model_of(ONE, function=function, concurrency=concurrency, torn={(ONE.path, 5)})
    model.settle()
    errors = {number: error.partition(":")[0] for (_, number), error in model.failed_rows().items()}
    assert errors == {0: "ValueError", 2: "UnitFailed", 4: "TimeoutError", 5: "FileDamaged", 7: ""}
    model.called.clear()
    model.function = Function("mended")
    model.settle()
    assert sorted(number for _, number in model.called) == [0, 2, 4, 7]


def test_a_crash_among_256_rows_costs_few_workers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.features.jobs.map_batches.model.PLAN", ReadPlan(shard_bytes=256))
    model = model_of(File(ONE.path, 256, "1"), function=Function("a", crashes=rows(200)))
    model.batch_size = 256
    model.settle()
    assert model.deaths == 6  # to become careful, for 256 rows, for 16, and three for the one
    assert max(Counter(number for _, number in model.called if number < 192).values()) == 3


def test_preemptions_cost_a_row_nothing() -> None:
    model = model_of(ONE, batch_size=1)
    for _ in range(6):
        model.run(until=lambda: any(each.next_step == "call" for each in model.awake()))
        model.kill(model.awake()[0], DeathCause.LOST)
    model.settle()


def test_silence_outside_of_a_call_fails_no_shard() -> None:
    model = model_of(ONE)
    for _ in range(6):
        model.run(until=lambda: any(each.next_step == "read" for each in model.awake()))
        model.kill(model.awake()[0], DeathCause.OVERDUE)
    model.run()
    model.check_end()


def test_a_row_that_takes_its_host_with_it_fails_in_the_end() -> None:
    model = model_of(ONE, function=Function("a", crashes=rows(3)))
    kill = model.kill
    model.kill = lambda process, _: kill(process, DeathCause.LOST)  # type: ignore[method-assign,assignment]
    model.settle()


def test_a_join_that_kills_its_workers_fails_its_shard() -> None:
    model = model_of(ONE, join_dies=True)
    model.run()
    (error,) = model.failed_rows().values()
    assert "died too often while writing" in error and SUCCESS not in model.store.files


# --- all at once ----------------------------------------------------------------------------------


@pytest.mark.slow
def test_stories_by_chance() -> None:
    for seed in range(100):
        run_story(seed)


@pytest.mark.long
def test_many_stories_by_chance() -> None:
    for seed in range(100, 3000):
        run_story(seed)


# --- planted bugs ---------------------------------------------------------------------------------


class Bug(NamedTuple):
    """An edit of the shipped code, and a test that fails with it."""

    function: Callable[..., Any]
    old: str
    new: str
    test: Callable[..., None]
    argument: Any = None


_at_any_step = test_a_loss_at_any_step_repeats_only_the_rows_since_the_last_part
_after_an_edit = test_a_worker_that_wakes_after_an_edit_of_its_input_adds_no_row
_after_a_retry = test_a_worker_that_wakes_after_a_retry_takes_no_row_away
_after_redo = test_a_worker_that_wakes_after_redo_brings_no_old_rows_back
_program_dies = test_a_program_can_die_at_any_step_while_the_job_runs
_bad_rows = test_each_kind_of_bad_row_fails_alone

BUGS = {
    "parts look like data files": Bug(
        new_part_name, "{PART_SUFFIX}", ".parquet", _at_any_step, "crash"
    ),
    "a finished file is not looked for": Bug(
        ShardAttempt.run, "self._is_usable(before.footer)", "False", _at_any_step, "crash"
    ),
    "a retry drops the earlier rows": Bug(
        ShardAttempt._resume, "[base, *parts]", "[]", _after_a_retry
    ),
    "parts with common rows are joined": Bug(
        ShardAttempt._resume,
        " and without(footer.done, self._done) == footer.done",
        "",
        test_the_parts_of_two_workers_are_joined_without_their_common_rows,
    ),
    "parts go before their file exists": Bug(
        Output._streams,
        "yield stream",
        "self.store.delete([piece.name] * ('/' in piece.name)); yield stream",
        _at_any_step,
        "crash",
    ),
    "a late worker overwrites the file": Bug(
        Output.publish,
        "staged.replace(before.name, before.tag)",
        "staged.replace(before.name, self.read(before.name)[1])",
        _after_a_retry,
    ),
    "the fence comes before the file is staged": Bug(
        Output.publish,
        "with self.store.stage(parts_folder(shard), write) as staged:\n        fence()",
        "fence()\n    with self.store.stage(parts_folder(shard), write) as staged:",
        _after_an_edit,
        "before the last step",
    ),
    "the fence ignores the folder's record": Bug(
        Output.record_for,
        "== (file,)",
        "!= ()  or True",
        test_a_cluster_that_forgets_a_run_adds_no_row_of_the_run_before,
    ),
    "staged files are not revoked": Bug(
        runs._sort_out, "output, staged,", "output, [],", _after_an_edit, "before the last step"
    ),
    "the files of an old version stay until the end": Bug(
        runs.begin_run, "record, outdated,", "record, {},", _program_dies
    ),
    "a stored result is trusted without its file": Bug(
        runs._fits,
        "file is not None and (",
        "file is None or (",
        test_an_input_that_returns_to_its_first_version_runs_again,
    ),
    "inputs are cut anew": Bug(
        runs.begin_run,
        "schema=request.schema,",
        "schema=request.schema, plan=make_plan(),",
        test_inputs_are_cut_as_at_first,
        "monkeypatch",
    ),
    "inputs of one name share their files": Bug(
        output_format.file_name,
        "_digest(shard.file.path)",
        "_digest(shard.file.name)",
        _program_dies,
    ),
    "a vanished input is passed over": Bug(
        runs._check_vanished,
        '== "raise"',
        '== ""',
        test_the_rows_of_a_vanished_input_stay_until_the_user_chooses,
    ),
    "_SUCCESS stays during a change": Bug(
        runs.begin_run, "output.store.delete([SUCCESS])", "pass", _program_dies
    ),
    "_SUCCESS comes with failed rows": Bug(
        runs.finish_run, "if not failed:", "if True:", _bad_rows, 1
    ),
    "a late _SUCCESS is not revoked": Bug(
        runs.begin_run,
        "output.store.walk(staging_folder(SUCCESS))",
        "[]",
        _after_an_edit,
        "at once",
    ),
    "earlier files keep their schema": Bug(
        runs._unify_schemas, "if each.schema != schema]", "if False]", _program_dies
    ),
    "a death is blamed on the first row in a call": Bug(
        Blame.suspecting, "if size(rows) > 1:", "if False:", _bad_rows, 1
    ),
    "a death without a call is not counted": Bug(
        Blame.after,
        "self.step_deaths + 1",
        "0",
        test_a_join_that_kills_its_workers_fails_its_shard,
    ),
    "a preemption counts as a crash": Bug(
        Blame.after, "self.losses < LOSSES_IN_COMPANY", "False", test_preemptions_cost_a_row_nothing
    ),
    "redo accepts rows of other code": Bug(
        ShardAttempt._is_usable, " and self._record.accepts(footer.code)", "", _after_redo
    ),
    "if_changed ignores parts": Bug(
        Inventory.rows_of_other_code,
        "*self._usable_parts(), ",
        "",
        test_parts_of_other_code_are_refused_also_in_a_new_cluster,
    ),
    "failures of other code stand": Bug(
        Round.accepts, "self.code.matches(earlier.code) and ", "", _bad_rows, 1
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
def test_the_model_finds_a_planted_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    function, old, new, test, argument = BUGS[name]
    arguments = [] if argument is None else [monkeypatch if argument == "monkeypatch" else argument]
    with Patch() as patch:
        patch.edit(function, old, new)
        with pytest.raises((AssertionError, pytest.fail.Exception)):
            test(*arguments)
