"""JSON reaches the function as it was written, and a job keeps its `read_options`."""

import itertools
import json
import shutil
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons import BadArgument, preview
from raycons.features.jobs.input_files.tables import text
from raycons.features.jobs.input_files.tables.formats import list_tables
from raycons.features.jobs.input_files.tables.json_arrays import as_lines
from raycons.features.jobs.input_files.tables.reading import plan_reading, with_column_types
from raycons.features.jobs.input_files.tables.resampling import resample
from tests.features.jobs.input_files.tables import read, write
from tests.features.jobs.map_batches.files import column
from tests.features.jobs.map_batches.jobs import Job, calls, copy

CHATS = [[{"content": "Ping"}], [{"content": [{"text": "é"}], "name": "a"}], "Pong", None]
RATINGS = [{f"user{n}": 2**60 + n} for n in range(12)]


def lines(values: list[Any]) -> str:
    return "".join(json.dumps({"id": id, "v": it}) + "\n" for id, it in enumerate(values))


def describe(batch: Any) -> Any:
    return {**batch, "seen": [*map(repr, batch["v"])]}


@pytest.mark.slow
@pytest.mark.parametrize(("values", "batch_format"), [(CHATS, "pandas"), (RATINGS, "numpy")])
def test_irregular_values_arrive_and_are_passed_on(
    job: Job, values: list[Any], batch_format: str
) -> None:
    path = write(job.source / "a.jsonl", lines(values))
    assert not job.run(describe, inputs=path, batch_size=2, batch_format=batch_format)
    found = pq.read_table(job.out).sort_by("id").to_pydict()
    assert found["seen"] == [*map(repr, values)]
    assert [each and json.loads(each) for each in found["v"]] == values


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([[None, None]], None),
        ([{}], ["{}"]),
        ([{"a": [None, -0.5], "b": None}], None),
        ([2**60 + 1, 2**63 + 5], [str(2**60 + 1), str(2**63 + 5)]),
        ([[1.5], [True]], ["[1.5]", "[true]"]),
        (RATINGS, [*map(json.dumps, RATINGS)]),
    ],
)
def test_a_late_key_follows_the_same_rules(
    tmp_path: Path, values: list[Any], expected: list[Any] | None
) -> None:
    earlier = plan_reading(list_tables(write(tmp_path / "a.jsonl", '{"id": 0}')))
    path = write(tmp_path / "b.jsonl", lines(values))
    for plan in (None, earlier):
        assert [row["v"] for row in read(path, plan=plan)] == (expected or values)


@pytest.mark.parametrize(
    ("first", "later"), [(0.5, 2**60 + 1), ({"a": 1}, {"b": 2**63 + 5}), ([1.5], [2.5, True])]
)
def test_a_later_number_is_not_rounded_to_fit(tmp_path: Path, first: Any, later: Any) -> None:
    plan = plan_reading(list_tables(write(tmp_path / "a.jsonl", lines([first]))))
    path = write(tmp_path / "b.jsonl", lines([later]))
    assert "does not fit" in read(path, plan=plan)[0]
    assert read(path, plan=with_column_types(plan, {"v": object}))[0]["v"] == json.dumps(later)


@pytest.mark.slow
@pytest.mark.parametrize("regular", [0, 20])
def test_free_keys_under_a_stored_struct_are_not_padded(
    job: Job, monkeypatch: pytest.MonkeyPatch, regular: int
) -> None:
    first = write(job.source / "a.jsonl", lines([{"a": 1}]))
    assert not job.run(describe, inputs=first)
    values = [{"a": 1}] * regular + [{f"u{n}": n} for n in range(12)]
    if regular:  # one call gets a block of structs and a block of free keys
        monkeypatch.setattr(text, "CHUNK_BYTES", len(lines(values[:regular])))
    later = write(job.source / "b.jsonl", lines(values))
    found = job.start(describe, inputs=[first, later]).to_pandas(timeout=60)[1:]
    assert found["seen"].tolist() == [*map(repr, values)] and found["v"].tolist() == values


@pytest.mark.parametrize("indent", [None, 2])
def test_an_array_has_a_row_for_each_object(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, indent: int | None
) -> None:
    monkeypatch.setattr(text, "CHUNK_BYTES", 37)
    rows = [{"id": n, "v": 'é"],\n\\' * n} for n in range(20)]
    content = json.dumps([*rows, 7], indent=indent, ensure_ascii=False).encode("utf-8-sig")
    *good, bad = read(write(tmp_path / "a.json", content))
    assert good == rows and bad.startswith("row 20: expected one JSON object")


def test_an_array_is_streamed() -> None:
    chunks = itertools.chain([b"["], [b"{},"] * 9)
    assert next(as_lines(chunks)) == b"{}\n" and len([*chunks]) == 8


def test_an_invalid_element_does_not_fill_the_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(text, "MAX_LINE_BYTES", 30)
    chunks = itertools.chain([b"[{?},"], [b"{},"] * 99)
    with pytest.raises(text.Malformed, match="row 0 of the JSON array is invalid"):
        next(as_lines(chunks))
    assert len([*chunks]) == 90


def test_a_preview_takes_the_options(tmp_path: Path) -> None:
    found = preview(dict, write(tmp_path / "a.csv", "1\n2\n"), read_options={"names": ["id"]})
    assert found.to_pydict() == {"id": [1, 2]}


@pytest.mark.slow
def test_options_may_change_only_while_no_row_was_read(job: Job) -> None:
    path = write(job.source / "a.csv", "1,a\n2,b\n")
    names = {"names": ["id", "text"]}
    assert job.run(copy, inputs=path)
    assert not job.run(copy, inputs=path, read_options=names)
    for other in (None, names | {"header": 0}):
        with pytest.raises(BadArgument, match=r"was started with read_options=.*names"):
            job.run(copy, inputs=path, read_options=other)
    assert not job.run(copy, inputs=path, read_options=names | {"encoding": "UTF8"})
    assert column(job.out) == [1, 2] and not calls
    shutil.rmtree(job.out)
    assert not job.run(copy, inputs=path, read_options=names | {"header": 0})
    assert column(job.out) == [2]


def same(batch: Any) -> Any:
    return batch


@pytest.mark.slow
def test_a_column_that_appears_in_two_added_files_has_one_type(job: Job) -> None:
    inputs = [write(job.source / "a.csv", "id\n1\n")]
    assert not job.run(same, inputs=inputs)
    inputs += [write(job.source / f"{room}.csv", f"id,room\n2,{room}\n") for room in ("12", "14b")]
    assert job.start(same, inputs=inputs).to_pandas(timeout=60)["room"][1:].tolist() == [
        "12",
        "14b",
    ]


@pytest.mark.slow
def test_a_given_schema_keeps_its_metadata(job: Job) -> None:
    schema = pa.schema([pa.field("id", "int8", metadata={"unit": "m"})], {"survey": "lake"})
    assert not job.run(copy, schema=schema)
    found = pq.read_schema(next(job.out.glob("*.parquet")))
    assert (found.metadata[b"survey"], found.field("id").metadata) == (b"lake", {b"unit": b"m"})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "before", "after", "options"),
    [
        ("a.csv", "id,v\n1,2O\n", "id,v\n1,20\n\n", {"column_types": {"v": "int64"}}),
        ("a.csv", "id,v\n1,2\n", "id,v\n1,2.5\n", {"column_types": {"v": "double"}}),
        ("a.jsonl", '{"old": 1}', '{"v": 1}', {"columns": ["v"]}),
        ("a.jsonl", lines([[{"old": 1}]]), lines([[{"a": 1}]]), {"column_types": {"v": object}}),
    ],
    ids=["corrected value", "wider value", "renamed key", "renamed field"],
)
def test_an_outdated_type_stops_the_run_until_it_is_settled(
    job: Job, name: str, before: str, after: str, options: dict[str, Any]
) -> None:
    assert not job.run(same, inputs=write(job.source / name, before))
    path, stored = write(job.source / name, after), pq.read_table(job.out)
    for _ in range(2):
        with pytest.raises(BadArgument, match=f"Pass {next(iter(options))}="):
            job.start(same, inputs=path)
    assert pq.read_table(job.out) == stored
    for given in (options, {}):
        assert not job.run(same, inputs=path, if_changed="redo", **given)
        assert pq.read_table(job.out).to_pylist() == preview(same, path, **given).to_pylist()


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:the function of job", "error:.*cannot reuse")
def test_an_append_after_a_change_of_types_warns_once(job: Job) -> None:
    path = write(job.source / "a.jsonl", lines([1] * 5))
    options = {"inputs": path, "batch_size": 1, "compare": "content", "if_changed": "keep"}
    job.run(copy, **options)
    job.run(copy, **(options := options | {"column_types": {"v": float}}))
    write(path, lines([1] * 6))
    with pytest.warns(RuntimeWarning, match="cannot reuse the results of 5 rows.*column_types="):
        job.run(copy, **options)
    write(path, lines([1] * 7))
    assert (job.run(copy, **options), calls) == ({}, [[6]])


@pytest.mark.slow
@pytest.mark.parametrize("written", [[32], [0, 32]], ids=["added", "also edited"])
def test_a_file_that_leaves_the_sample_narrows_no_type(tmp_path: Path, written: list[int]) -> None:
    for n in range(32):
        write(tmp_path / f"{n:02}.csv", f"id,v\n1,{'14b' if n == 1 else 12}\n")
    plan = plan_reading(earlier := list_tables(tmp_path))
    for n in written:
        write(tmp_path / f"{n:02}.csv", "id,v\n1,123\n")
    assert resample(plan, earlier, list_tables(tmp_path)) == plan
