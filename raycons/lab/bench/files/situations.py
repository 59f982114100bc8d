"""Runs a small job through bad rows, edits and a loss with both systems, and counts the rows.

Ray Data has the settings that its documentation offers against each trouble. It gets a block for
each file, so that a block is a part of the job, as in a large one.
"""

import contextlib
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, NamedTuple

import msgspec

from raycons.lab.bench.files import site
from raycons.lab.bench.files.functions import Fault, Lengths
from raycons.lab.bench.files.program import Outcome, Place, RayDataSettings, Run, System
from raycons.lab.bench.runs import Figures, Progress, run_blocking_cases

FILES, ROWS_OF_FILE, BATCH_SIZE = 4, 250, 50
ROWS = FILES * ROWS_OF_FILE
AT_MOST_S = 15.0
NO_PROGRESS_S = 60.0  # Ray Data's default is half an hour; this limit includes its workers' start
SLOW_ROW_S = 0.01
TEXT, EDITED_TEXT = "a text", "an edited text"
LOST_CLUSTER = "a lost cluster"
FAULTS: tuple[Fault, ...] = ("raises", "crashes", "hangs")

_CAREFUL = RayDataSettings(
    checkpoints=True,
    context={"max_errored_blocks": -1, "retried_map_errors": True, "max_map_retries": 2},
    blocks=FILES,
    map={"max_retries": 2},  # by default, a task whose worker dies is tried without end
)
_GOOD = Run(Lengths(), BATCH_SIZE, ray_data=_CAREFUL)
_SLOW = _GOOD._replace(function=Lengths(row_s=SLOW_ROW_S))
_ANEW = RayDataSettings(blocks=FILES, write={"mode": "overwrite"})


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """One run of a situation, and the output after it."""

    situation: str
    system: System
    run: str
    error: str  # the class of what the program got; "": the job looked like a success
    warnings: tuple[str, ...]
    computed: int  # rows that the function got
    missing: int
    twice: int
    outdated: int  # rows whose result is not that of the present input and code


class _Step(NamedTuple):
    """A run of a situation's job. It finds the output that the previous runs have left."""

    situation: str
    label: str
    run: Run
    edits_input: bool = False  # before the run


def observe_situations(systems: Sequence[System], progress: Progress) -> list[Observation]:
    """All runs of all situations, with one system after the other."""
    return [each for system in systems for each in _observe(system, progress)]


def _observe(system: System, progress: Progress) -> Iterator[Observation]:
    """Each step is a case with one round."""
    steps = {f"{step.situation}, {step.label}": step for step in _steps(system)}
    with contextlib.ExitStack() as stack:
        situations = {step.situation for step in steps.values()}
        jobs = {each: _Job(stack.enter_context(site.new_place())) for each in situations}
        with site.new_program(system) as program:
            program.run_until(jobs[LOST_CLUSTER].place, _SLOW, ROWS // 2)
        program = stack.enter_context(site.new_program(system))
        cases = {name: partial(jobs[it.situation].run, program, it) for name, it in steps.items()}
        results = run_blocking_cases(cases, 1, progress)
    for name, step in steps.items():
        outcome = jobs[step.situation].outcomes[step.label]
        yield Observation(
            situation=step.situation,
            system=system,
            run=step.label,
            error=outcome.error.partition(":")[0],
            warnings=outcome.warnings,
            **{figure: int(rows) for figure, rows in results[name].rounds[0].figures.items()},
        )


class _Job:
    """Writes the inputs of a situation, and compares the output with them."""

    def __init__(self, place: Place) -> None:
        self.place = place
        self.outcomes: dict[str, Outcome] = {}  # by the label of the step
        self._lengths: dict[int, int] = {}  # by id
        self._computed = 0
        for number in range(FILES):
            self._write(number, TEXT)

    def _write(self, number: int, text: str) -> None:
        ids = [*range(number * ROWS_OF_FILE, (number + 1) * ROWS_OF_FILE)]
        site.write_input(self.place, number, ids, [text] * len(ids))
        self._lengths |= dict.fromkeys(ids, len(text))

    def run(self, program: site.Program, step: _Step) -> Figures:
        if step.edits_input:
            self._write(1, EDITED_TEXT)
        self.outcomes[step.label] = program.run(self.place, step.run)
        before, self._computed = self._computed, site.rows_computed(self.place)
        rows: list[dict[str, Any]] = site.read_output(self.place, "id", "length").to_pylist()
        ids = {row["id"] for row in rows}
        added = isinstance(step.run.function, Lengths) and step.run.function.is_edited
        return {
            "computed": self._computed - before,
            "missing": ROWS - len(ids),
            "twice": len(rows) - len(ids),
            "outdated": sum(row["length"] != self._lengths[row["id"]] + added for row in rows),
        }


def _steps(system: System) -> Iterator[_Step]:
    yield _Step(LOST_CLUSTER, "both runs", _SLOW)
    yield from _edited_input(system)
    yield from _edited_code(system)
    for fault in FAULTS:
        yield from _bad_row(fault)


def _bad_row(fault: Fault) -> Iterator[_Step]:
    bad = _GOOD._replace(function=Lengths(fault))
    if fault == "hangs":
        context = {**_CAREFUL.context, "execution_no_progress_timeout_s": NO_PROGRESS_S}
        limited = _CAREFUL._replace(context=context)
        bad = bad._replace(options={"at_most": AT_MOST_S}, ray_data=limited)
    yield _Step(f"a row {fault}", "first", bad)
    yield _Step(f"a row {fault}", "fixed", _GOOD._replace(options={"if_changed": "keep"}))


def _edited_input(system: System) -> Iterator[_Step]:
    yield _Step("an edited input", "first", _GOOD)
    yield _Step("an edited input", "edited", _GOOD, edits_input=True)
    if system != "map_batches":
        yield _Step("an edited input", "overwrite", _GOOD._replace(ray_data=_ANEW))


def _edited_code(system: System) -> Iterator[_Step]:
    edited = _GOOD._replace(function=Lengths(is_edited=True))
    anew = edited._replace(options={"if_changed": "redo"}, ray_data=_ANEW)
    yield _Step("edited code", "first", _GOOD)
    yield _Step("edited code", "edited", edited)
    yield _Step("edited code", "redo" if system == "map_batches" else "overwrite", anew)
