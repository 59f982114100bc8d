"""Runs a small job through bad rows, edits and a loss with both systems, and counts the rows.

Ray Data has the settings that its documentation offers against each trouble. It gets a block for
each file, so that a block is a part of the job, as in a large one.
"""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from raycons.lab.bench.files import site
from raycons.lab.bench.files.functions import Fault, Lengths
from raycons.lab.bench.files.program import Outcome, Place, RayDataSettings, Run, System
from raycons.lab.bench.runs import Progress

FILES, ROWS_OF_FILE, BATCH_SIZE = 4, 250, 50
ROWS = FILES * ROWS_OF_FILE
AT_MOST_S = 15.0
NO_PROGRESS_S = 60.0  # Ray Data's default is half an hour; this limit includes its workers' start
SLOW_ROW_S = 0.01
TEXT, EDITED_TEXT = "a text", "an edited text"

_CAREFUL = RayDataSettings(
    checkpoints=True,
    context={"max_errored_blocks": -1, "retried_map_errors": True, "max_map_retries": 2},
    blocks=FILES,
    map={"max_retries": 2},  # by default, a task whose worker dies is tried without end
)
_GOOD = Run(Lengths(), BATCH_SIZE, ray_data=_CAREFUL)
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


def observe_situations(systems: Sequence[System], progress: Progress) -> list[Observation]:
    """All runs of all situations, with one system after the other."""
    found: list[Observation] = []
    for done, system in enumerate(systems):
        with site.new_place() as lost:
            job, slow = _Job("a lost cluster", system, lost), Lengths(row_s=SLOW_ROW_S)
            with site.new_program(system) as program:
                program.run_until(lost, _GOOD._replace(function=slow), ROWS // 2)
            with site.new_program(system) as program:
                found.append(job.run(program, "both runs", _GOOD._replace(function=slow)))
                found += _edited_input(program, system)
                found += _edited_code(program, system)
                for fault in ("raises", "crashes", "hangs"):
                    found += _bad_row(program, system, fault)
        progress(done + 1, len(systems))
    return found


class _Job:
    """Writes the inputs of a situation, and compares the output with them."""

    def __init__(self, situation: str, system: System, place: Place) -> None:
        self._situation, self._system, self._place = situation, system, place
        self._lengths: dict[int, int] = {}  # by id
        self._computed = 0
        for number in range(FILES):
            self.write(number, TEXT)

    def write(self, number: int, text: str) -> None:
        ids = [*range(number * ROWS_OF_FILE, (number + 1) * ROWS_OF_FILE)]
        site.write_input(self._place, number, ids, [text] * len(ids))
        self._lengths |= dict.fromkeys(ids, len(text))

    def run(self, program: site.Program, label: str, run: Run) -> Observation:
        outcome: Outcome = program.run(self._place, run)
        before, self._computed = self._computed, site.rows_computed(self._place)
        rows: list[dict[str, Any]] = site.read_output(self._place, "id", "length").to_pylist()
        ids = {row["id"] for row in rows}
        added = isinstance(run.function, Lengths) and run.function.is_edited
        return Observation(
            situation=self._situation,
            system=self._system,
            run=label,
            error=outcome.error.partition(":")[0],
            warnings=outcome.warnings,
            computed=self._computed - before,
            missing=ROWS - len(ids),
            twice=len(rows) - len(ids),
            outdated=sum(row["length"] != self._lengths[row["id"]] + added for row in rows),
        )


def _bad_row(program: site.Program, system: System, fault: Fault) -> Iterator[Observation]:
    bad = _GOOD._replace(function=Lengths(fault))
    if fault == "hangs":
        context = {**_CAREFUL.context, "execution_no_progress_timeout_s": NO_PROGRESS_S}
        limited = _CAREFUL._replace(context=context)
        bad = bad._replace(options={"at_most": AT_MOST_S}, ray_data=limited)
    with site.new_place() as place:
        job = _Job(f"a row {fault}", system, place)
        yield job.run(program, "first", bad)
        yield job.run(program, "fixed", _GOOD._replace(options={"if_changed": "keep"}))


def _edited_input(program: site.Program, system: System) -> Iterator[Observation]:
    with site.new_place() as place:
        job = _Job("an edited input", system, place)
        yield job.run(program, "first", _GOOD)
        job.write(1, EDITED_TEXT)
        yield job.run(program, "edited", _GOOD)
        if system != "map_batches":
            yield job.run(program, "overwrite", _GOOD._replace(ray_data=_ANEW))


def _edited_code(program: site.Program, system: System) -> Iterator[Observation]:
    edited = _GOOD._replace(function=Lengths(is_edited=True))
    anew = edited._replace(options={"if_changed": "redo"}, ray_data=_ANEW)
    with site.new_place() as place:
        job = _Job("edited code", system, place)
        yield job.run(program, "first", _GOOD)
        yield job.run(program, "edited", edited)
        yield job.run(program, "redo" if system == "map_batches" else "overwrite", anew)
