"""CSV and JSON Lines as people save them give the rows of clean files, or name line and cause."""

import bz2
import csv
import datetime
import gzip
import io
import json
import lzma
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from raycons.errors import BadArgument, FileDamaged
from raycons.features.jobs.input_files.tables import dialects, text
from raycons.features.jobs.input_files.tables.formats import list_tables
from raycons.features.jobs.input_files.tables.reading import (
    locate,
    plan_reading,
    read_shard,
    with_column_types,
)
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Rows, Shard
from tests.features.jobs.input_files.tables import read, rows_of, write

ROWS = [
    {"id": "007", "count": 1, "price": 1.5, "note": "Zoë"},
    {"id": "120", "count": None, "price": 2.0, "note": 'a, "b"; c'},
]
CSV = 'id,count,price,note\n007,1,1.5,Zoë\n120,,2,"a, ""b""; c"\n'
JSONL = "".join(json.dumps(row, ensure_ascii=False) + "\n" for row in ROWS)
SAVED: dict[str, Callable[[str], str | bytes]] = {
    "clean": str,
    "byte order mark": lambda content: content.encode("utf-8-sig"),
    "utf-16": lambda content: content.replace("\n", "\r\n").encode("utf-16"),
    "crlf": lambda content: content.replace("\n", "\r\n"),
    "cr": lambda content: content.replace("\n", "\r"),
    "no last line feed": str.rstrip,
    "blank lines": lambda content: "\n" + content.replace("\n", "\n\n \t\r\n"),
    "gzip": lambda content: gzip.compress(content.encode("utf-8-sig")),
    "bz2": lambda content: bz2.compress(content.encode()),
    "xz": lambda content: lzma.compress(content.encode()),
    "zstd": lambda content: pa.compress(content.encode(), "zstd", asbytes=True),
    "lz4": lambda content: pa.compress(content.encode(), "lz4", asbytes=True),
}


@pytest.mark.slow
@pytest.mark.parametrize("way", SAVED)
def test_any_way_to_save_text_gives_the_same_rows(tmp_path: Path, way: str) -> None:
    for name, content in (("A.CSV", CSV), ("a.csv.gz", CSV), ("a.jsonl", JSONL)):
        [file] = list_tables(write(tmp_path / name, SAVED[way](content)))
        plan = plan_reading([file])
        for total in (1, 5):
            assert [
                row for n in range(total) for row in rows_of(Shard(file, n, total), plan)
            ] == ROWS


@pytest.mark.parametrize(
    "content",
    [
        'id;count;price;note\n007;1;1,5;Zoë\n120;;2;"a, ""b""; c"\n',
        'sep=;\nid;count;price;note\n007;1;1.5;Zoë\n;;;\n120;NA;2;"a, ""b""; c"\n',
        'id\tcount\tprice\tnote\n007\t1\t1.5\tZoë\n120\t\t2\ta, "b"; c\n',
        'id, count, price, note\n007, 1, 1.5, Zoë\n120, , 2, "a, ""b""; c"\n',
        'note,price,id,count\nZoë,1.5,"007","1"\n"a, ""b""; c",2,120,\n',
        CSV.replace("\n", ",\n"),
        CSV.replace("Zoë", "Zoë,"),
        CSV.replace("Zoë\n", "Zoë\nid,count,price,note\n"),
        "Orders\n" + CSV,
        "Orders, March 2026\n\n" + CSV,
        "Orders,,,\nExported,2026-03-01,,\n,,,\n" + CSV,
    ],
)
def test_any_dialect_gives_the_same_rows(tmp_path: Path, content: str) -> None:
    assert read(write(tmp_path / "a.csv", content)) == ROWS


@pytest.mark.parametrize(
    ("content", "rows"),
    [
        ("", []),
        ("\n \n", []),
        ("a,b\n", []),
        ('text\na;b\n"c\n\nd"\ntext\n""\n', ["a;b", "c\n\nd", "text", ""]),
        (",a,a\n0,x,y\n", [{"Unnamed: 0": 0, "a": "x", "a.1": "y"}]),
        ("land,2025,2026\nx,1,2\n", [{"land": "x", "2025": 1, "2026": 2}]),
        ('a\tb\n"Hi" she said\t5" nail\n', [{"a": '"Hi" she said', "b": '5" nail'}]),
    ],
)
def test_unusual_tables(tmp_path: Path, content: str, rows: list[Any]) -> None:
    expected = [{"text": row} if isinstance(row, str) else row for row in rows]
    assert read(write(tmp_path / "a.csv", content)) == expected


@pytest.mark.parametrize("content", ["prompt\nHi, you\nWell, no\n", "a,b\nx,y,z\nu,v,w\n"])
def test_a_row_is_not_taken_for_the_header(tmp_path: Path, content: str) -> None:
    found = read(write(tmp_path / "a.csv", content))
    assert [row[:16] for row in found] == [f"line {n}: expected" for n in (2, 3)]


@pytest.mark.parametrize(
    ("cells", "values"),
    [
        ("1 -2 NA", [1, -2, None]),
        ("1 2.5 1e3", [1.0, 2.5, 1000.0]),
        ("TRUE false", [True, False]),
        ("2026-01-31", [datetime.date(2026, 1, 31)]),
        ("2026-01-31T10:00:00Z", [datetime.datetime(2026, 1, 31, 10, tzinfo=datetime.UTC)]),
        *((each, each.split()) for each in ("12 007", "+4930123", "1 " + "9" * 20, "DE NA")),
        *((each, each.split()) for each in ("01/02/2026", "1.234 1,5", "0x10", "2026-02-30")),
    ],
)
def test_types_lose_nothing(tmp_path: Path, cells: str, values: list[Any]) -> None:
    content = "".join(f"{cell};x\n" for cell in ["a", *cells.split()])
    found = [row["a"] for row in read(write(tmp_path / "a.csv", content))]
    assert found == values and list(map(type, found)) == list(map(type, values))


@pytest.mark.parametrize(
    ("content", "values"),
    [
        ("a;b\n1.200;0,5\n950;1\n", ["1.200", "950"]),
        ("a;b\n1.200;0,5\n1.5;1\n", ["1.200", "1.5"]),
        ("a;b\n1.200;x\n950;y\n", ["1.200", "950"]),
        ("a\tb\n1.200\t0,5\n950\t1\n", ["1.200", "950"]),
        ("a;b\n1,200;0.5\n950;1\n", ["1,200", "950"]),
        ("a;b\n1,200;0,5\n950;1\n", [1.2, 950]),
        ("a;b\n1,200;x\n950;y\n", [1.2, 950]),
        ("a;b\n1.200;x\n0.125;y\n", [1.2, 0.125]),
        ("a,b\n1.200,x\n950,y\n", [1.2, 950]),
    ],
)
def test_an_ambiguous_number_stays_text(tmp_path: Path, content: str, values: list[Any]) -> None:
    assert [row["a"] for row in read(write(tmp_path / "a.csv", content))] == values


@pytest.mark.parametrize(
    ("first", "given"), [("950", {}), ("9,5", {}), ("1.200", {"a": float}), ("1.200", {"a": int})]
)
def test_an_ambiguous_number_fits_no_numeric_column(
    tmp_path: Path, first: str, given: dict[str, type]
) -> None:
    file = write(tmp_path / "a.csv", f"a;b\n{first};0,5\n")
    plan = plan_reading(list_tables(file), column_types=given)
    good, bad = read(write(file, "a;b\n7;1,250\n1.000;1\n"), plan=plan)
    assert good == {"a": 7, "b": 1.25} and "'1.000' does not fit" in bad


def test_a_job_of_an_earlier_release_keeps_its_numbers(tmp_path: Path) -> None:
    file = write(tmp_path / "a.csv", "a;b;c\n1.200;0,5;1.000\n")
    types = pa.schema({"a": pa.float64(), "b": pa.float64(), "c": pa.string()})
    plan = with_column_types(
        ReadPlan(1 << 20, csv_types=types.serialize().to_pybytes()), {"c": int}
    )
    assert read(file, plan=plan) == [{"a": 1.2, "b": 0.5, "c": 1}]


def test_all_files_of_a_job_have_the_same_types(tmp_path: Path) -> None:
    write(tmp_path / "a.csv", "id,price,note\n12,1,\n")
    write(tmp_path / "b.csv", "note,id,price\n7,007,1.5\n")
    write(tmp_path / "c.jsonl", '{"id": 12, "price": 1, "tags": []}\n')
    write(tmp_path / "d.jsonl", '{"id": "2026-01-31", "price": 1.5, "tags": ["a"], "more": 1}\n')
    inputs = list_tables(tmp_path)
    plan = plan_reading(inputs)
    pieces = [next(read_shard(Shard(file, 0, 1), plan)) for file in inputs]
    a, b, c, d = [set(each.table.schema) for each in pieces if isinstance(each, Rows)]
    assert a == b and c == d
    assert [row["id"] for row in read(tmp_path)] == ["12", "007", "12", "2026-01-31"]


@pytest.mark.parametrize(
    ("name", "first", "later"),
    [
        ("a.csv", "id,n\n1,1\n", "id,n\n2,2.0\n007,3\n"),
        ("a.jsonl", '{"id": 1, "n": 1}\n', '\n{"id": 2, "n": 2.0}\n{"id": "007", "n": 3}\n'),
    ],
)
def test_a_later_value_of_another_type_names_the_remedy(
    tmp_path: Path, name: str, first: str, later: str
) -> None:
    plan = plan_reading(list_tables(write(tmp_path / name, first)))
    good, bad = read(write(tmp_path / name, later), plan=plan)
    assert good == {"id": 2, "n": 2}
    assert bad.startswith("line 3: column 'id' has the type int64, and '007' does not fit")
    assert bad.endswith("column_types={'id': str}")
    assert read(tmp_path, ["n"], plan) == [{"n": 2}, {"n": 3}]
    mended = with_column_types(plan, {"id": str})
    assert read(tmp_path, plan=mended) == [{"id": "2", "n": 2}, {"id": "007", "n": 3}]
    with pytest.raises(BadArgument, match="column_types"):
        with_column_types(plan, {"id": "text"})


def test_columns_that_the_sample_lacked_are_not_lost(tmp_path: Path) -> None:
    write(tmp_path / "a.csv", "a,b\n1,2\n")
    write(tmp_path / "a.jsonl", '{"a": null, "b": {"x": 1}}\n')
    plan = plan_reading(list_tables(tmp_path))
    write(tmp_path / "a.csv", "a,c\n1,2\n")
    row = {"a": "2026-01-31", "b": {"x": 1, "y": ["2026-01-31"]}, "c": 3}
    write(tmp_path / "a.jsonl", json.dumps(row))
    assert read(tmp_path, plan=plan) == [{"a": 1, "c": 2}, row]
    assert read(tmp_path, ["c", "a"], plan) == [{"c": 2, "a": 1}, {"c": 3, "a": "2026-01-31"}]
    assert read(tmp_path / "a.jsonl", ["b"], plan) == [{"b": row["b"]}]


def test_a_malformed_line_does_not_make_the_header_a_title(tmp_path: Path) -> None:
    first, bad, _ = read(write(tmp_path / "a.csv", "id,tags\n1,a|b\n2,c,d|e\n3,f|g\n"))
    assert first == {"id": 1, "tags": "a|b"} and bad.startswith("line 3: expected 2 fields")


def test_what_a_user_may_not_expect_is_logged(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    write(tmp_path / "a.csv", "Orders\nid,price\n007,1\n120,2\n121,#DIV/0!\n")
    write(tmp_path / "a.jsonl", '{"n": 1, "x": NaN}\n{"n": "two", "x": 1}\n')
    assert read(tmp_path)[3:] == [{"n": "1", "x": None}, {"n": "two", "x": 1}]
    title, price, mixed = caplog.messages
    assert "a.csv: skipping 'Orders'" in title and "a.jsonl: column 'n' is read as text" in mixed
    assert "column 'price' is read as text because '#DIV/0!' is not a number" in price


@pytest.mark.parametrize(
    ("name", "line", "cause"),
    [
        ("a.csv", b"1", "expected 2 fields, as in the header on line 1, but found 1"),
        ("a.csv", b"1,x,y", "expected 2 fields, as in the header on line 1, but found 3"),
        ("a.csv", b'1,"x', "the quote that opens field 2 does not close"),
        ("a.csv", b'1,"x"y', "the quote that opens field 2 does not close"),
        ("a.csv", b"1,Zo\xeb", "the byte 0xeb is not UTF-8"),
        ("a.jsonl", b'{"n": 1, "text": "x', "invalid JSON at character 18: Unterminated string"),
        ("a.jsonl", b'{"n": 1}{"n": 1}', "invalid JSON at character 9: Extra data"),
        ("a.jsonl", b"null", "expected one JSON object per line"),
        ("a.jsonl", b'{"text": "Zo\xeb"}', "the byte 0xeb is not UTF-8"),
        ("a.jsonl", b'{"text": "\\ud800"}', "column 'text' has the type string"),
        pytest.param(
            "a.jsonl",
            b'{"deep": %b}' % (b"[" * 1024 + b"]" * 1024),
            "invalid JSON: nested too deeply; the limit is 1,024 levels",
            id="deep",
        ),
    ],
)
def test_a_malformed_line_fails_alone(tmp_path: Path, name: str, line: bytes, cause: str) -> None:
    before, after = (b"n,text\n0,a\n", b'2,"c"\n')
    if name == "a.jsonl":
        before, after = b'\n{"n": 0, "text": "a"}\n', b'{"n": 2, "text": "c"}\n'
    first, bad, last = read(write(tmp_path / name, before + line + b"\n" + after))
    assert (first, last) == ({"n": 0, "text": "a"}, {"n": 2, "text": "c"})
    assert bad.startswith(f"line 3: {cause}")


@pytest.mark.parametrize(
    ("name", "content", "cause"),
    [
        ("a.csv", b"1,2\n3,4\n", "line 1: expected a header"),
        ("a.csv", b"PK\3\4 a spreadsheet\0", "line 1: expected text"),
        ("a.csv", b"\nn,Stra\xdfe\n1,2\n", "line 2: the byte 0xdf is not UTF-8"),
        ("a.csv.gz", gzip.compress(CSV.encode())[:-12], "is damaged"),
        ("a.csv.zst", pa.compress(CSV.encode(), "zstd", asbytes=True)[:-5], "is damaged"),
        ("a.json", json.dumps(ROWS).encode()[:-1], "row 1 of the JSON array is invalid, cut off"),
        ("a.json", json.dumps(ROWS).encode() * 2, "expected nothing after the JSON array"),
        ("a.json", json.dumps(ROWS[0], indent=1).encode(), "line 1: .* several lines"),
        ("a.jsonl", b"<html>404</html>", "line 1: expected one JSON object"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_damaged_file_fails_alone(tmp_path: Path, name: str, content: bytes, cause: str) -> None:
    bad, good = write(tmp_path / name, content), write(tmp_path / "b.csv", CSV)
    plan = plan_reading(list_tables(tmp_path))
    assert read(good, plan=plan) == ROWS
    with pytest.raises(FileDamaged, match=f"{bad}:? {cause}"):
        read(bad, plan=plan)


@pytest.mark.slow
@pytest.mark.parametrize("suffix", ["csv", "jsonl"])
@pytest.mark.parametrize("seed", range(4))
def test_each_row_is_in_one_shard_wherever_the_cuts_fall(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, suffix: str, seed: int
) -> None:
    """Inside its quotes, a value may look like more rows."""
    monkeypatch.setattr(text, "CHUNK_BYTES", 128)
    monkeypatch.setattr("raycons.features.jobs.input_files.tables.csv.CHUNK_BYTES", 128)
    chance = random.Random(seed)
    pieces = ["\n7,x\n", '"', ",", "\r\n", "é", "word " * 9]
    rows = [{"n": n, "text": "".join(chance.choices(pieces, k=n % 9))} for n in range(40)]
    out, lines = io.StringIO(), []
    out.write("n,text\n" * (suffix == "csv"))
    for row in rows:
        lines.append(out.getvalue().count("\n") + 1)
        if suffix == "csv":
            csv.writer(out).writerow(row.values())
        else:
            out.write(json.dumps(row) + "\n")
        out.write("\n" * chance.randrange(2))
    [file] = list_tables(write(tmp_path / f"a.{suffix}", out.getvalue()))
    plan = plan_reading([file])
    for total in (3, 41 + seed):
        found: dict[int, list[Any]] = {}
        for number in chance.sample(range(total), total):
            shard = Shard(file, number, total)
            some = found[number] = rows_of(shard, plan)
            assert len(some) < len(rows) * 2 / 3 and rows_of(shard, plan, start=2) == some[2:]
            located = locate(shard, plan, range(len(some)))
            assert [each.number for each in located] == [lines[row["n"]] for row in some]
        assert [row for number in range(total) for row in found[number]] == rows


def test_an_open_quote_and_an_endless_line_do_not_fill_the_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text, "CHUNK_BYTES", 64)
    monkeypatch.setattr(text, "MAX_LINE_BYTES", 200)
    monkeypatch.setattr(dialects, "MAX_QUOTED_BYTES", 100)
    bad, *good = read(write(tmp_path / "a.csv", 'a,b\n1,"x\n' + "2,y\n" * 99 + '3,z"\n'))
    assert bad.startswith("line 2: the quote") and len(good) == 100
    with pytest.raises(FileDamaged, match="the line at byte 8 is longer than"):
        read(write(tmp_path / "a.csv", "a,b\n1,2\n" + "x" * 999))


@pytest.mark.parametrize(
    "content",
    [
        'id,text\r\r\n1,a\r\r\n2,"b\nc"\r\r\n',  # `csv.writer` on Windows, without newline=""
        '\ufeffid,text\n1,a\n\ufeffid,text\n2,"b\nc"\n',  # two files of Excel, after `cat`
    ],
)
def test_line_ends_and_headers_from_windows_are_no_values(tmp_path: Path, content: str) -> None:
    rows = read(write(tmp_path / "a.csv", content))
    assert rows == [{"id": 1, "text": "a"}, {"id": 2, "text": "b\nc"}]


@pytest.mark.parametrize("levels", [125, 400, 1023])
@pytest.mark.parametrize(("begin", "end"), [("[", "]"), ('{"a": ', "}")])
def test_a_column_that_is_too_deep_for_arrow_stays_json(
    tmp_path: Path, begin: str, end: str, levels: int
) -> None:
    deep = begin * levels + "1" + end * levels
    [row] = read(write(tmp_path / "a.jsonl", f'{{"deep": {deep}}}\n'))
    assert json.loads(row["deep"]) == json.loads(deep)
