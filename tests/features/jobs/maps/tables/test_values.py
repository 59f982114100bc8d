"""Any values make a table, and a file changes none that its format can hold."""

import csv
import datetime
import enum
import io
import json
import math
from collections import Counter, namedtuple
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import IO, Any

import msgspec
import numpy
import pandas
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raycons.errors import OutputUnreachable
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.maps.tables.building import FrameBuilder
from raycons.features.jobs.maps.tables.destinations import Destination, write_csv, write_jsonl
from raycons.features.jobs.maps.tables.parquet import write_parquet
from raycons.features.jobs.maps.tables.rows import Row
from raycons.features.jobs.maps.tables.spool import Spool

pytestmark = pytest.mark.filterwarnings("ignore:the CSV export")

NOON = datetime.datetime(2026, 1, 31, 12)
UTC = NOON.replace(tzinfo=datetime.UTC)


def filled(table: Any, results: list[Any]) -> Any:
    """Each row comes alone, so every change of type is a late one."""
    for at, result in enumerate(results):
        table.add([at], [Row(at, at, result, None, "v")])
    return table


def written(write: Any, results: list[Any]) -> bytes:
    sink = io.BytesIO()
    write(filled(Spool(io.BytesIO()), results), sink)
    return sink.getvalue()


def parquet(results: list[Any]) -> pa.Table:
    table = pq.read_table(pa.BufferReader(written(write_parquet, results)))
    return table.drop_columns(["key", "input", "error", "version"])


def lines(results: list[Any]) -> list[dict[str, str]]:
    return [*csv.DictReader(io.StringIO(written(write_csv, results).decode(), newline=""))]


class Color(enum.Enum):
    RED = "red"


class Broken:
    def __repr__(self) -> str:
        raise RuntimeError


def cycle() -> list[Any]:
    values: list[Any] = []
    values += [values, values]
    return values


def vector(*values: Any, dtype: str = "f4") -> Any:
    return numpy.array(values, dtype)


CASES: list[tuple[list[Any], str, list[Any] | None]] = [
    ([None, 1, 2**63 - 1], "int64", None),
    ([1, 2**64 - 1], "uint64", None),
    ([-1, 2**63], "string", ["-1", str(2**63)]),
    ([10**5000], "string", ["1" + "0" * 5000]),
    ([1, 0.5, math.inf], "double", None),
    ([2**53 + 1, 0.5], "string", [str(2**53 + 1), "0.5"]),
    ([1, True, "a", [1], b"a"], "string", ["1", "true", "a", "[1]", "YQ=="]),
    (["a", math.nan, pandas.NA, pandas.NaT], "string", ["a", None, None, None]),
    ([None, None], "string", None),
    ([b"\xff", bytearray(b"a")], "binary", None),
    (["\udcff", numpy.str_("ä")], "string", ["\\udcff", "ä"]),
    ([numpy.int8(1), numpy.float16(0.5), numpy.array(2)], "double", [1, 0.5, 2]),
    ([numpy.bool_(True), None], "bool", None),
    ([NOON, numpy.datetime64(NOON, "ns"), pandas.Timestamp(NOON)], "timestamp[us]", [NOON] * 3),
    ([UTC], "timestamp[us, tz=UTC]", None),
    ([UTC, NOON], "string", ["2026-01-31T12:00:00Z", "2026-01-31T12:00:00"]),
    ([Color.RED, Path("/a"), Decimal("0.10"), File("/b", 1, "")], "string",
     ["red", "/a", "0.10", "/b"]),
    ([range, cycle()], "string", ["<class 'range'>", "[[...], [...]]"]),
    ([[], (1,), {3, 2}, None], "list<element: int64>", [[], [1], [2, 3], None]),
    ([("cat", 0.9)], "string", ['["cat",0.9]']),
    ([vector(1, 2), None, [], vector(3, dtype=">f2")], "list<element: float>",
     [[1, 2], None, [], [3]]),
    ([vector(1, dtype="u1"), [0.5]], "list<element: double>", [[1], [0.5]]),
    ([vector([1], [2], dtype="i2")], "list<element: list<element: int16>>", [[[1], [2]]]),
    ([[{"a": 1}], [{"b": "x"}, None]], "list<element: struct<a: int64, b: string>>",
     [[{"a": 1, "b": None}], [{"a": None, "b": "x"}, None]]),
    ([{}], "string", ["{}"]),
    ([range(10**15)], "string", [f"range(0, {10**15})"]),
    ([pandas.Series([1, 2], ["a", "a"])], "list<element: string>", [['["a",1]', '["a",2]']]),
]  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize(("results", "kind", "expected"), CASES, ids=map(str, range(len(CASES))))
def test_a_column_has_the_type_that_holds_all_values(
    results: list[Any], kind: str, expected: list[Any] | None
) -> None:
    column = parquet(results)["result"]
    assert (str(column.type), column.to_pylist()) == (kind, expected or results)
    assert len(lines(results)) == len(filled(FrameBuilder(), results).build()) == len(results)
    assert len([*map(json.loads, written(write_jsonl, results).splitlines())]) == len(results)


@pytest.mark.parametrize(
    ("table", "rows"),
    [
        (pandas.DataFrame({"n": [1, 2]})[1:], [{"n": 2}]),
        (pandas.DataFrame({"of": [7, 7], "n": [1, 2]}).groupby("of").sum(), [{"of": 7, "n": 3}]),
        (pandas.DataFrame({"n": [1]}, ["max"]), [{"index": "max", "n": 1}]),
        (pandas.DataFrame([[1, 2]], columns=["n", "n"]), [[["n", 1], ["n", 2]]]),
        (pa.table({"id": [2**53 + 1], "score": [0.5]}), [{"id": 2**53 + 1, "score": 0.5}]),
    ],
)
def test_a_table_in_a_result_keeps_its_labels(table: Any, rows: list[Any]) -> None:
    assert json.loads(written(write_jsonl, [table]))["result"] == rows


@pytest.mark.parametrize(
    "results", [[numpy.float32(0.5), numpy.int32(2**24 + 1)], [numpy.timedelta64(5, "ns"), None]]
)
def test_a_frame_changes_no_value_of_numpy(results: list[Any]) -> None:
    column = filled(FrameBuilder(), results).build().result
    assert column.dtype.kind in "Om" and column.dropna().tolist() == [*filter(None, results)]


def test_all_kinds_of_records_have_fields() -> None:
    import attrs
    import pydantic

    @dataclass(slots=True)
    class Data:
        a: int

    class Model(pydantic.BaseModel):
        a: int

    kinds = Data, Model, namedtuple("Named", "a"), attrs.make_class("Attrs", ["a"]), dict, Counter
    results = [kind(a=1) for kind in (*kinds, msgspec.defstruct("Struct", ["a"]))]
    results.append(pandas.Series({"a": 1}))
    assert parquet(results).to_pydict() == {"a": [1] * 8}
    assert filled(FrameBuilder(), results).build().a.tolist() == [1] * 8


def test_fields_may_differ_nest_and_be_named_like_other_columns() -> None:
    results = [{"key": 1, "result_key": 2}, "plain", {"usage": {"in": 3}, 7: 4, "result": 5}]
    assert parquet(results).to_pydict() == {
        "result": [None, "plain", None],
        "result_result_key": [1, None, None],
        "result_key": [2, None, None],
        "usage": [None, None, {"in": 3}],
        "7": [None, None, 4],
        "result_result": [None, None, 5],
    }


def test_a_dictionary_of_words_stays_in_one_column() -> None:
    results = [{"a": 1}, Counter(map(str, range(1001))), {"b": 1}]
    assert [*map(json.loads, parquet(results)["result"].to_pylist())] == results
    assert filled(FrameBuilder(), results).build().result.tolist() == results


def test_a_frame_keeps_objects_and_long_numbers() -> None:
    other, long = Broken(), 2**53 + 1
    results = [
        {"id": long, "huge": 10**30, "mixed": long, "ok": True, "v": vector(1, 2), "it": other},
        {"mixed": 0.5, "v": vector(3, 4)},
    ]
    frame = filled(FrameBuilder(), results).build()
    assert (int(frame.id[0]), frame.huge[0], frame.mixed.tolist()) == (long, 10**30, [long, 0.5])
    assert frame.ok.dtype == "boolean" and frame.it[0] is other
    assert numpy.stack(frame.v).shape == (2, 2)
    assert "Broken" in parquet(results)["it"][0].as_py()


@pytest.mark.parametrize("text", ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", "\r=1", " =1", "\uff1d1"])
def test_text_in_csv_is_never_a_formula(text: str) -> None:
    (row,) = lines([{text: text, "number": -1, "path": Path(text), "inner": 'a",=1\n=2'}])
    assert row[f"'{text}"] == row["path"] == f"'{text}"
    assert (row["number"], row["inner"]) == ("-1", 'a",=1\n=2')


def test_a_failed_export_leaves_the_earlier_file(tmp_path: Path) -> None:
    def full(sink: IO[bytes]) -> None:
        sink.write(b"half")
        raise OSError(28, "No space left on device")

    (file := tmp_path / "a.csv").write_text("earlier")
    with pytest.raises(OutputUnreachable, match="No space"):
        Destination(file).write_with(full)
    assert [each.read_text() for each in tmp_path.iterdir()] == ["earlier"]


def test_an_export_keeps_the_mode_of_the_earlier_file_and_a_link_to_it(tmp_path: Path) -> None:
    (file := tmp_path / "a.csv").touch(0o600)
    (link := tmp_path / "latest.csv").symlink_to(file)
    Destination(link).write(Spool(io.BytesIO()))
    assert link.is_symlink() and file.read_text().startswith('"key"')
    assert file.stat().st_mode & 0o777 == 0o600


def test_a_folder_in_place_of_the_file_is_refused_before_the_work(tmp_path: Path) -> None:
    (folder := tmp_path / "a.parquet").mkdir()
    with pytest.raises(OutputUnreachable, match="it is a folder"):
        Destination(folder).scratch()


ATOMS = st.one_of(
    *(st.none(), st.booleans(), st.integers(), st.floats(), st.text(max_size=2), st.binary()),
    *(st.dates(), st.times(), st.datetimes(), st.timedeltas(), st.decimals(), st.complex_numbers()),
    st.builds(numpy.zeros, st.lists(st.integers(0, 2), max_size=2), st.sampled_from("?bQefgFUO")),
)
VALUES = st.recursive(
    ATOMS,
    lambda inner: st.lists(inner) | st.dictionaries(st.sampled_from(["a", "A", "", 1, "1"]), inner),
    max_leaves=6,
)


@pytest.mark.slow
@settings(max_examples=100, deadline=None, derandomize=True, database=None)
@given(st.lists(VALUES, max_size=4))
def test_no_values_fail_a_table(results: list[Any]) -> None:
    table = pq.read_table(pa.BufferReader(written(write_parquet, results)))
    frame = filled(FrameBuilder(), results).build()
    assert len(table) == len(frame) == len(lines(results)) == len(results)
    assert table.column_names == [*frame]
    assert len([*map(json.loads, written(write_jsonl, results).splitlines())]) == len(results)
