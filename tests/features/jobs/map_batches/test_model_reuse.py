"""In the model, second runs destroy nothing and repeat no call. Each rule has a planted bug."""

from collections.abc import Callable
from itertools import count
from typing import Any
from unittest import mock

import pytest

from raycons.errors import BadArgument
from raycons.features.jobs.map_batches.core import inventory, replaced, reuse, runs
from raycons.features.jobs.map_batches.core.inventory import Inventory
from raycons.features.jobs.map_batches.core.matching import CallIndex
from raycons.features.jobs.map_batches.core.replaced import ReplacedResults
from raycons.features.jobs.map_batches.core.reuse import EarlierCalls
from tests.features.jobs.map_batches.model_reuse import ContentModel, run_story
from tests.features.jobs.map_batches.model_world import Function
from tests.planted import assert_found

TEXT = "abcdefghijkl"  # two shards, with calls of two rows
DAY_S = 86_400


def finished(text: str = TEXT, **settings: Any) -> ContentModel:
    model = ContentModel({}, **{"if_vanished": "raise"} | settings)
    model.write("/a", text)
    assert model.paid() == "".join(sorted(text))
    return model


def with_parts() -> ContentModel:
    """A job that has stopped with four of its eight rows in a part."""
    model = ContentModel({}, if_vanished="raise", compares=False)
    model.write("/a", TEXT[:8])
    model.run_program()
    model.run(until=lambda: bool(model.stored()))
    model.kill(model.processes[0], None)
    model.lose(everything=True)
    model.called.clear()
    return model


def redo(model: ContentModel, code: str) -> None:
    model.function, model.if_changed = Function(code), "redo"


# --- replaced results -----------------------------------------------------------------------------


def test_a_redo_can_be_undone_for_seven_days() -> None:
    for days, paid in ((6.9, ""), (7.1, TEXT)):
        redo(model := finished(compares=False), "stub")
        assert model.paid() == TEXT
        model.now, model.protected = days * DAY_S, set()
        model.settle()
        redo(model, "first")
        assert model.paid() == paid


def test_a_redo_keeps_parts() -> None:
    redo(model := with_parts(), "stub")
    model.paid()
    redo(model, "first")
    assert model.paid() == "efgh"


def test_an_interrupted_redo_resumes_without_the_argument() -> None:
    redo(model := finished(), "second")
    model.run_program()
    model.if_changed = "keep"
    assert model.paid() == TEXT


def test_a_redo_also_rejects_what_an_edit_has_replaced() -> None:
    model = finished()
    model.write("/a", "mn")
    model.paid()
    redo(model, "second")
    model.paid()
    model.if_changed = "keep"
    model.write("/a", TEXT)
    assert model.paid() == TEXT


def test_a_narrower_pattern_keeps_parts() -> None:
    model = with_parts()
    left_out = model.disk.pop("/a")
    model.write("/b", "x")
    with pytest.raises(BadArgument, match="has rows from /a"):
        model.run_program()
    model.if_vanished = "keep"
    model.settle()
    model.now = 8 * DAY_S
    model.settle()
    model.edit_input("/a", left_out)
    assert model.paid() == "efghx"


def test_delete_also_deletes_what_was_set_aside() -> None:
    model = finished(if_vanished="delete")
    model.write("/a", "mn")
    model.settle()
    del model.disk["/a"]
    model.write("/b", "x")
    model.settle()
    assert [row[0] for row in model.stored()] == ["x"]


def test_a_lossy_schema_is_refused_also_for_parts() -> None:
    for model in (finished(), with_parts()):
        model.schema, before = b'["typo"]', {**model.store.files}
        with pytest.raises(BadArgument, match="schema= does not fit"):
            model.run_program()
        assert model.store.files == before


# --- reuse ----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_program_that_dies_at_any_step_repeats_no_call() -> None:
    for path, if_vanished in (("/a", "raise"), ("/b", "raise"), ("/b", "delete")):
        for steps in count():
            model = finished(if_vanished=if_vanished)
            model.disk.clear()
            model.write(path, TEXT + "xy")
            program = model.start_program()
            for _ in range(steps):
                model.advance(program)
            if program not in model.processes:
                break
            model.kill(program, None)
            assert model.paid() == "xy"


def test_repeated_rows_get_their_own_samples() -> None:
    model = finished("aaa", batch_size=1)
    model.write("/copy", "aaa")
    assert model.paid() == ""
    for text in ("aaaa", "aaaaa"):
        model.write("/a", text)
        assert model.paid() == "a"


def test_moved_files_with_equal_rows_keep_their_samples() -> None:
    model = finished(compares=False)
    model.write("/b", TEXT)
    model.paid()
    model.compares, before = True, model.samples()
    for path in before:
        model.rename(path, f"/moved{path}")
    assert model.paid() == "" and model.samples() == {f"/moved{it}": before[it] for it in before}


@mock.patch(
    "raycons.features.jobs.map_batches.core.batching._ends_at", mock.Mock(return_value=True)
)  # as in 0.4.0
def test_a_call_with_scattered_rows_is_reused_only_as_a_whole() -> None:
    model = finished("abcd")
    for text, paid in (("xabcdy", "xy"), (f"x{TEXT}y", TEXT[4:]), (f"x{TEXT}", "x")):
        model.write("/a", text)
        assert model.paid() == paid


def test_undoing_an_edit_costs_no_call() -> None:
    model = finished()
    for text, paid in (("abc", "c"), (TEXT, "")):
        model.write("/a", text)
        assert model.paid() == paid


def test_contents_can_be_compared_after_a_run_without() -> None:
    model = finished(compares=False, batch_size=6)
    model.write("/a", TEXT + "xy")
    model.run_program()
    model.compares = True
    assert model.paid() == "xy"


def test_a_file_that_is_only_similar_has_not_been_renamed() -> None:
    model = finished()
    del model.disk["/a"]
    model.write("/b", TEXT[:-1])
    with pytest.raises(BadArgument, match="has rows from /a"):
        model.run_program()
    model.if_vanished = "delete"
    assert model.paid() == "k"


def test_reused_calls_keep_their_code() -> None:
    model = finished()
    model.function, model.if_changed = Function("second"), "raise"
    model.write("/a", TEXT + "x")
    with pytest.raises(BadArgument, match="a different version computed up to 12 rows"):
        model.run_program()
    model.if_changed = "keep"
    assert model.paid() == "x"
    model.if_changed = "redo"
    assert model.paid() == TEXT


def test_a_resumed_job_does_not_compare_again() -> None:
    model = finished()
    model.write("/a", TEXT + "x")
    model.run_program()
    program = model.start_program()
    while program in model.processes:
        assert program.next_step != "read"
        model.advance(program)


@pytest.mark.slow
def test_stories_by_chance() -> None:
    for seed in range(50):
        run_story(seed)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_many_stories_by_chance() -> None:
    for seed in range(50, 2000):
        run_story(seed)


# --- planted bugs ---------------------------------------------------------------------------------

_undo = test_a_redo_can_be_undone_for_seven_days
_dies = test_a_program_that_dies_at_any_step_repeats_no_call
_scattered = test_a_call_with_scattered_rows_is_reused_only_as_a_whole
_narrower = test_a_narrower_pattern_keeps_parts

BUGS: dict[str, tuple[Callable[..., Any], str, str, Callable[[], None]]] = {
    "replaced files are deleted": (replaced.set_aside, "record), saved)", "record), [])", _undo),
    "replaced parts are deleted": (
        runs._sort_out,
        "(parts | files)",
        "files",
        test_a_redo_keeps_parts,
    ),
    "success deletes replaced files": (
        runs.finish_run,
        "output.write_index()",
        "ReplacedResults(output).delete_all()",
        _undo,
    ),
    "replaced files never expire": (ReplacedResults.expire, "each.time < oldest", "False", _undo),
    "redone rows come back": (
        ReplacedResults.available,
        "self._names[each.name].is_redone",
        "False",
        test_an_interrupted_redo_resumes_without_the_argument,
    ),
    "older copies of redone rows come back": (
        ReplacedResults.available,
        "or all(",
        "or not self._names[each.name].is_redone or all(",
        test_a_redo_also_rejects_what_an_edit_has_replaced,
    ),
    "parts do not count as vanished": (
        Inventory.vanished,
        "self._present",
        "self.files",
        _narrower,
    ),
    "kept parts expire": (runs._sort_out, '== "keep"', '== ""', _narrower),
    "delete spares replaced files": (
        ReplacedResults.expire,
        '== "delete"',
        '== ""',
        test_delete_also_deletes_what_was_set_aside,
    ),
    "only the last step checks the schema": (
        runs.begin_run,
        "found.check_schema()",
        "pass",
        test_a_lossy_schema_is_refused_also_for_parts,
    ),
    "a cut splits a call": (reuse._shard_starts, "reach[before - 1] > at", "False", _dies),
    "a cut separates segments": (reuse._shard_starts, "call_ends[calls]", "ends", _scattered),
    "a stored cut is trusted without its parts": (
        inventory._compared,
        "done[cut.file] < cut.reused",
        "False",
        _dies,
    ),
    "each copy of a call is reused": (
        CallIndex.__init__,
        'np.sort(segments["id"]).searchsorted(segments["id"])',
        "np.arange(len(segments))",
        test_repeated_rows_get_their_own_samples,
    ),
    "half a call is reused": (
        CallIndex._whole_calls,
        "counts[call] ==",
        "counts[call] <=",
        _scattered,
    ),
    "newer calls hide older ones": (
        EarlierCalls.find,
        "max(match, undone,",
        "max([match],",
        test_undoing_an_edit_costs_no_call,
    ),
    "one common call makes a rename": (
        Inventory._wholly_reused,
        " >= rows[path]",
        "",
        test_a_file_that_is_only_similar_has_not_been_renamed,
    ),
    "if_changed ignores reused rows": (
        Inventory.rows_of_other_code,
        ", *self._new_parts()",
        "",
        test_reused_calls_keep_their_code,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
def test_the_model_finds_a_planted_bug(name: str) -> None:
    assert_found(*BUGS[name])
