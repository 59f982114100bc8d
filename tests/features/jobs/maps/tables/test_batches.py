"""A batch gives its inputs with their results: as pairs, as a DataFrame, and as a file."""

import asyncio
import random
import sys
import threading
from collections import namedtuple
from collections.abc import AsyncIterator
from dataclasses import dataclass
from itertools import count, repeat
from operator import length_hint
from pathlib import Path
from typing import Any

import duckdb
import pandas
import pydantic
import pytest
from msgspec.structs import replace

from raycons.errors import BadArgument, JobCancelled, JobDeleted, OutputUnreachable
from raycons.features.jobs.map_batches.blocking import FileJob
from raycons.features.jobs.maps.arguments import build_batch_spec
from raycons.features.jobs.maps.blocking import Job
from raycons.features.jobs.maps.handle import ResultOptions
from raycons.features.jobs.maps.inputs.iterables import key_function, zipped
from raycons.features.jobs.maps.storage.keys import DATA
from raycons.features.jobs.maps.storage.result_records import ResultRecords
from raycons.features.jobs.maps.tables import building, rows
from raycons.features.jobs.maps.tables.destinations import Destination
from raycons.features.kv.handle import AsyncKv
from tests.features.jobs.maps.tables.conftest import Maps, same

LONG = "x" * 30_000  # it is stored in parts


@dataclass
class Grade:
    score: float
    error: str


def grade(row: dict[str, Any]) -> Grade:
    return Grade(1 / len(row["prompt"]), "none")


def add(left: Any, right: Any) -> Any:
    return left + right


PROMPTS = [{"id": "b", "prompt": "to be"}, {"id": "a", "prompt": ""}, {"id": "c", "prompt": "or"}]


def test_a_frame_has_the_fields_and_the_failures(maps: Maps, tmp_path: Path) -> None:
    batch = maps(grade, PROMPTS, key="id")
    frame = batch.to_pandas()
    assert [*frame] == ["key", "id", "prompt", "score", "result_error", "error", "version"]
    assert frame.key.tolist() == ["b", "a", "c"]
    assert frame.score.fillna(0).tolist() == [0.2, 0, 0.5]
    assert frame.error.dropna().to_dict() == {1: "ZeroDivisionError: division by zero"}
    assert batch.write_parquet(tmp_path / "out") == f"{tmp_path}/out/a.parquet"
    pandas.testing.assert_frame_equal(pandas.read_parquet(tmp_path / "out"), frame)


def test_rows_follow_the_present_inputs_and_name_their_code(maps: Maps, tmp_path: Path) -> None:
    maps(same, range(300), key=str).write_parquet(tmp_path)
    inputs = random.Random(1).sample(range(100, 400), 250)
    batch = maps(same, inputs, key=str, code="second")
    batch.write_parquet(tmp_path)
    assert [each.name for each in tmp_path.iterdir()] == ["a.parquet"]
    for frame in (batch.to_pandas(), pandas.read_parquet(tmp_path)):
        assert frame.result.tolist() == frame.input.tolist() == inputs
        assert frame.key.tolist() == [*map(str, inputs)]
        versions = frame.groupby(frame.input < 300).version.unique()
        assert len({*versions[True]}) == len({*versions[False]}) == 1 < frame.version.nunique()


@pytest.mark.slow
@pytest.mark.parametrize("ordered", [True, False])
def test_items_are_pairs_in_any_order(maps: Maps, ordered: bool) -> None:
    inputs = [f"{n}{LONG * (n % 100 == 7)}" for n in range(400)]
    maps(same, inputs, key=same, only=[(200, 200)])
    random.Random(1).shuffle(inputs)
    batch = maps(same, inputs, key=same, ordered=ordered)
    pairs = [*batch.items()]
    assert (pairs if ordered else sorted(pairs)) == [
        (each, each) for each in (inputs if ordered else sorted(inputs))
    ]
    assert batch.to_pandas().input.tolist() == inputs


def test_items_treat_a_failure_as_the_loop_does(maps: Maps) -> None:
    items = maps(int, ["one", "2"]).items()
    with pytest.raises(ValueError, match="one"):
        next(items)
    assert [*items] == [("2", 2)]
    (given, error), _ = maps(int, ["one", "2"], errors="return").items()
    assert (given, type(error)) == ("one", ValueError)


def test_an_unfinished_batch_is_awaited_unless_the_caller_declines(maps: Maps) -> None:
    batch = maps(same, "abcde", only=[(1, 1), (3, 1)])
    assert batch.to_pandas(wait=False).result.to_dict() == {1: "b", 3: "d"}
    with pytest.raises(TimeoutError, match="keeps running"):
        batch.to_pandas(timeout=0.02)
    batch.cancel()
    with pytest.raises(JobCancelled):
        batch.to_pandas()
    batch.delete()
    with pytest.raises(JobDeleted):
        batch.to_pandas(wait=False)


def test_a_table_begins_anew_if_the_code_changes_meanwhile(
    maps: Maps, monkeypatch: pytest.MonkeyPatch
) -> None:
    batch, add_rows, calls = maps(same, [1, 2], key=str), building._add, count()

    def interrupted(*arguments: Any) -> int:
        if not next(calls):
            maps(same, [1, 2, 3], key=str, code="second")
        return add_rows(*arguments)

    monkeypatch.setattr(building, "_add", interrupted)
    assert batch.to_pandas().result.tolist() == [1, 2]
    assert next(calls) == 2


def test_each_record_is_read_once(maps: Maps, monkeypatch: pytest.MonkeyPatch) -> None:
    maps(same, range(1100), key=str)
    batch, firsts = maps(same, range(1099, -1, -1), key=str), []
    read = ResultRecords.records_from

    async def counted(records: ResultRecords, first: int) -> Any:
        found = await read(records, first)
        firsts.extend(each.first for each in found)
        return found

    monkeypatch.setattr(ResultRecords, "records_from", counted)
    assert len(batch.to_pandas()) == 1100
    assert len(firsts) == len({*firsts}) > 1


class Witness:
    threads: set[threading.Thread] = set()  # noqa: RUF012

    def __reduce__(self) -> Any:
        return Witness, ()

    def __init__(self) -> None:
        self.threads.add(threading.current_thread())


@pytest.mark.filterwarnings("ignore:the column .* contains only")
def test_pickles_are_loaded_in_the_calling_thread(maps: Maps, tmp_path: Path) -> None:
    batch = maps(same, [Witness()])
    Witness.threads.clear()
    batch.to_pandas(), batch.write_parquet(tmp_path), [*batch.items()], batch._repr_html_()
    assert Witness.threads == {threading.current_thread()}


def test_a_value_whose_class_is_missing_keeps_its_row(
    maps: Maps, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    batch = maps(same, [Witness(), 2])
    monkeypatch.delattr(sys.modules[__name__], "Witness")
    counts = batch._export(Destination(tmp_path / "a.parquet"), True, None)
    assert (counts.rows, counts.unreadable) == (2, 1)
    frame = pandas.read_parquet(tmp_path)
    assert frame.input[0].startswith("<Unreadable") and frame.error[0].startswith(rows.UNREADABLE)


def test_keys_that_came_later_are_shown_and_those_of_an_earlier_release_are_missing(
    maps: Maps,
) -> None:
    assert maps(same, "ab").to_pandas().key.tolist() == [0, 1]
    batch = maps(same, "abc", key=str.upper)
    assert batch.to_pandas().key.tolist() == ["A", "B", "C"]
    stored = DATA + f"{batch._id}/keys/{0:012}".encode()
    assert maps.client.run(lambda client: AsyncKv(client, "bytes").delete(stored))
    assert batch.to_pandas().key.isna().tolist() == [True, True, False]


def test_a_batch_has_a_length_and_is_true_without_inputs(maps: Maps, tmp_path: Path) -> None:
    empty = maps(same, [])
    assert (len(empty), bool(empty), list(empty), [*empty.items()]) == (0, True, [], [])
    for frame in (empty.to_pandas(), pandas.read_parquet(empty.write_parquet(tmp_path))):
        assert ([*frame], len(frame)) == ([*rows.Row._fields], 0)
    batch = maps(same, [{"a": 1}, {"a": 2}], key="a")
    assert len(batch) == 2 and pandas.DataFrame(batch).a.tolist() == [1, 2]
    assert pandas.Series(batch).tolist() == [{"a": 1}, {"a": 2}]


def test_a_notebook_shows_some_rows_as_text(maps: Maps) -> None:
    html = maps(int, ["<b>", *"2345678"])._repr_html_() or ""
    assert "<td>7</td><td>1</td><td>8</td>" in html and "ValueError" in html
    assert "<b>" not in html and html.count("<tr>") == 2 + 1 + building.SHOWN_ROWS


class Entity(pydantic.BaseModel):
    name: str
    parts: list[Entity] = []


def test_nested_models_become_dictionaries(maps: Maps) -> None:
    frame = maps(lambda name: Entity(name="", parts=[Entity(name=name)]), ["a"]).to_pandas()
    assert frame["parts"][0] == [{"name": "a", "parts": []}]


@pytest.mark.parametrize("suffix", ["parquet", "jsonl", "csv"])
def test_an_export_names_a_column_of_reprs(maps: Maps, tmp_path: Path, suffix: str) -> None:
    batch, path = maps(lambda n: {"n": n, "odd": [slice(n)]}, [2, 1]), tmp_path / f"a.{suffix}"
    with pytest.warns(RuntimeWarning, match="column 'odd' .* repr of its slice") as warned:
        assert batch.export(path) == str(path)
    assert sum("repr" in str(each.message) for each in warned) == 1
    assert duckdb.sql(f"select n from '{path}'").fetchall() == [(2,), (1,)]


def test_a_job_over_files_points_to_its_output(maps: Maps, tmp_path: Path) -> None:
    batch = maps(same, [1])
    job = FileJob(maps.client, "", batch._id, replace(batch._spec, output="/out"), ResultOptions())
    for call in (job.items, lambda: job.write_parquet(tmp_path), lambda: list(job)):
        with pytest.raises(BadArgument, match="/out"):
            call()
    with pytest.raises(TypeError, match="rows"):
        len(job)
    assert job


def test_a_bad_destination_is_refused_before_the_wait(maps: Maps, tmp_path: Path) -> None:
    batch: Job[Any] = maps(same, [1], only=[])
    (tmp_path / "file").touch()
    with pytest.raises(OutputUnreachable, match="file"):
        batch.write_parquet(tmp_path / "file")
    for folder in (None, "", "ftp://host/a"):
        with pytest.raises(BadArgument, match="cannot write to"):
            batch.write_parquet(folder)
    with pytest.raises(BadArgument, match=r"\.jsonl or \.csv"):
        Destination("a.xlsx")


# --- the arguments of map -------------------------------------------------------------------------


def test_several_iterables_are_the_arguments(maps: Maps) -> None:
    batch = maps(add, [(1,), (2,)], repeat((3,)), key=lambda left, right: left[0])
    assert [*batch.items()] == [(((1,), (3,)), (1, 3)), (((2,), (3,)), (2, 3))]
    assert [*batch.to_pandas()][:4] == ["key", "left", "right", "result"]


def test_with_batch_size_each_argument_is_a_list(maps: Maps) -> None:
    def divide(left: list[int], right: list[int]) -> list[float]:
        assert type(left) is type(right) is list
        return [a / b for a, b in zip(left, right, strict=True)]

    one, error, three = maps(divide, [1, 2, 6], [1, 0, 2], batch_size=8, errors="return")
    assert (one, type(error), three) == (1, ZeroDivisionError, 3)


def test_a_map_that_gives_up_its_zip_has_other_code(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raycons.features.jobs.maps.code.functions.user_modules", tuple)
    one, two = (build_batch_spec("a", max, None, 1, 0, iterables=n)[0] for n in (1, 2))
    assert two.has_other_code(one) and two.fingerprint != one.fingerprint


def test_iterables_may_be_endless_or_asynchronous() -> None:
    async def letters() -> AsyncIterator[str]:
        for each in "ab":
            yield each

    async def read() -> list[Any]:
        return [each async for each in zipped([count(), letters()])]

    assert asyncio.run(read()) == [(0, "a"), (1, "b")]
    assert length_hint(zipped([count(), "ab"])) == 2
    assert length_hint(zipped([count(), count()]), -1) == -1
    with pytest.raises(BadArgument, match="not 4"):
        zipped(["ab", 4])


def test_a_key_may_name_a_field() -> None:
    key: Any = key_function("name", 1)
    values = {"name": 1}, namedtuple("Row", "name")(1), pandas.Series({"name": 1}, name="other")
    assert [*map(key, values)] == [1, 1, 1]
    with pytest.raises(BadArgument, match=r"'items', but the input \{'a': 1\} has no such field"):
        key_function("items", 1)({"a": 1})
    with pytest.raises(BadArgument, match="key is 0"):
        key_function(0, 1)


def test_a_key_may_be_a_field_of_a_row_of_numbers(maps: Maps) -> None:
    rows = [row for _, row in pandas.DataFrame({"id": [7, 8], "score": [0.5, 1]}).iterrows()]
    assert maps(len, rows, key="id").to_pandas().key.tolist() == [7, 8]
