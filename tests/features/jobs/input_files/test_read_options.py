"""No row is lost or invented in silence, and `read_options` settle what is ambiguous."""

import csv
import io
import random
from datetime import datetime
from pathlib import Path
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.errors import BadArgument, FileDamaged
from raycons.features.jobs.input_files.tables import text
from raycons.features.jobs.input_files.tables.formats import list_tables
from raycons.features.jobs.input_files.tables.options import checked_options
from raycons.features.jobs.input_files.tables.reading import plan_reading, scan_rows
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Shard
from tests.features.jobs.input_files.tables import read, rows_of, write

OLD_PLAN = msgspec.json.decode(b'{"shard_bytes": 16384}', type=ReadPlan)


def read_with(path: Path, **options: Any) -> list[Any]:
    [file] = list_tables(path)
    plan = plan_reading([file], options=checked_options(options))
    rows = [row for number in range(3) for row in rows_of(Shard(file, number, 3), plan)]
    assert scan_rows(file, file.size, plan.read_options).rows == len(rows)  # or a cut loses some
    return rows


@pytest.mark.parametrize(
    ("content", "options", "values"),
    [
        (b"n,s\n1,5 \x80\n", {"encoding": "cp1252"}, ["5 €"]),
        ("n,s\r\n1,é\r\n".encode("utf-16-le"), {"encoding": "utf-16-le"}, ["é"]),
        ('n,s\n1,"a \\"b\\", c"\n2,C:\\d\n', {"escapechar": "\\"}, ['a "b", c', "C:\\d"]),
        ("1,a\n2,b\n", {"names": ["n", "s"]}, ["a", "b"]),
        ("7,x\n1,a\n", {"names": ["n", "s"], "header": 0}, ["a"]),
        ("n:s\n1:a,b\n", {"sep": ":"}, ["a,b"]),
        ('n\ts\n1\t"a\n2\tb"\n', {"quoting": csv.QUOTE_NONE}, ['"a', 'b"']),
        ('n\ts\n1\t"a\n2\tb"\n', {"quoting": csv.QUOTE_MINIMAL}, ["a\n2\tb"]),
    ],
)
def test_the_error_names_the_option_that_gives_the_rows(
    tmp_path: Path, content: str | bytes, options: dict[str, Any], values: list[str]
) -> None:
    path = write(tmp_path / "a.csv", content)
    try:
        error = read(path)[0]
    except FileDamaged as damage:
        error = str(damage)
    assert "read_options=" in error and all(f'"{name}"' in error for name in options)
    assert read_with(path, **options) == [{"n": n, "s": s} for n, s in enumerate(values, 1)]


def test_with_a_stated_header_every_line_is_a_row(tmp_path: Path) -> None:
    path = write(tmp_path / "a.csv", "a;b\n;\na;b\n")
    assert read_with(path, header=0) == [{"a": "", "b": ""}, {"a": "a", "b": "b"}]
    assert read_with(path, names=["s"]) == [{"s": "a;b"}, {"s": ";"}, {"s": "a;b"}]


@pytest.mark.parametrize("sep", ",\t")
def test_without_a_header_the_first_row_may_be_empty(tmp_path: Path, sep: str) -> None:
    path = write(tmp_path / "a.csv", f"\n{sep}\n1{sep}2\n")
    assert read_with(path, names=["a", "b"], sep=sep) == [{"a": None, "b": None}, {"a": 1, "b": 2}]


@pytest.mark.slow
@pytest.mark.parametrize("is_sampled", [True, False])
@pytest.mark.parametrize(
    ("name", "content", "options"),
    [
        ("a.csv", "cat,pet\nfox,wild\n", {"names": ["a", "b"]}),
        ("a.csv", "2001,pet\n7,wild\n", {"names": ["a", "b"]}),
        ("a.csv", "n,s\n1,a\n,\n", {"header": 0}),
        ("a.csv", "n,s\n1,a\n2,b\nn,s\n", {"header": 0}),
        ("a.tsv", "n\n" + f"{10**17}\n" * 4000 + '"a\nb"\n', {"quoting": csv.QUOTE_NONE}),
    ],
    ids=["all text", "like a year", "only delimiters", "like the header", "one column"],
)
def test_a_guess_that_may_cost_a_row_names_the_option(
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    name: str,
    content: str,
    options: dict[str, Any],
    is_sampled: bool,
) -> None:
    path, (option,) = write(tmp_path / name, content), options
    stated = read_with(path, **options)
    assert "read_options" not in caplog.text
    assert len(read(path, plan=None if is_sampled else plan_reading([]))) == len(stated) - 1
    (warning,) = [each for each in caplog.messages if "read_options" in each]
    assert str(path) in warning and f'"{option}"' in warning


def test_a_clear_header_and_blank_lines_cause_no_warning(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    write(tmp_path / "a.csv", "s,n\n")
    write(tmp_path / "b.csv", 'n,s\r\n\r\n1,"a\nb"\r\n \t\n')
    assert len(read(tmp_path)) == 1 and not caplog.messages


def test_a_quoted_crlf_survives_in_a_file_with_cr_lines(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(text, "CHUNK_BYTES", 16)  # so that some chunk ends at each byte of a row
    path = write(tmp_path / "a.csv", "n,s\r" + '1,"a\r\nb"\r' * 20)
    assert read_with(path) == [{"n": 1, "s": "a\r\nb"}] * 20


def test_spark_escapes_nothing_outside_quotes(tmp_path: Path) -> None:
    paths = ["C:\\", r"\\host\share", "x"]
    path = write(tmp_path / "a.csv", "a,b\n" + "".join(f"{it},{it}\n" for it in paths))
    assert read_with(path, escapechar="\\") == [{"a": it, "b": it} for it in paths]


def test_stating_a_default_changes_no_option() -> None:
    assert not checked_options({"encoding": "UTF8", "header": "infer"}).given()


def test_years_are_names_above_other_numbers(tmp_path: Path) -> None:
    rows = read(write(tmp_path / "a.csv", "land,2019\na,7\nb,1950\nc,80\n"))
    assert [row["2019"] for row in rows] == [7, 1950, 80]


def test_a_header_is_counted_as_in_pandas(tmp_path: Path) -> None:
    path = write(tmp_path / "a.csv", "\na;b\n\nc;d\ne;f\n")
    assert read_with(path, header=1) == [{"c": "e", "d": "f"}]
    assert read_with(path, header=None) == [{"0": a, "1": b} for a, b in ("ab", "cd", "ef")]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_any_dialect_of_the_csv_module_is_read_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(text, "CHUNK_BYTES", 128)
    chance, out = random.Random(seed), io.StringIO()
    escape = "\\" if seed % 4 == csv.QUOTE_NONE else chance.choice(["\\", None])
    options: dict[str, Any] = {
        "delimiter": chance.choice(",\t ^\1"),
        "quotechar": chance.choice("\"'"),
        "quoting": seed % 4,
        "escapechar": escape,
    }
    rows = [[n, "".join(chance.choices("é,\t ^\"'\\\n", k=n % 7))] for n in range(40)]
    csv.writer(out, doublequote=not escape, **options).writerows([["n", "s"], *rows])
    found = read_with(write(tmp_path / "a.csv", out.getvalue()), **options)
    assert found == [{"n": n, "s": s} for n, s in rows]


@pytest.mark.parametrize(
    "options",
    [
        "utf-8",
        {"is_legacy": True},
        {"sep": "::"},
        {"sep": '"'},
        {"encoding": "hex"},
        {"header": True},
        {"names": "ab"},
        {"names": ["a", "a"]},
        {"sep": ",", "delimiter": ";"},
    ],
)
def test_invalid_options_are_refused(options: object) -> None:
    with pytest.raises(BadArgument, match="read_options is"):
        checked_options(options)


@pytest.mark.parametrize(
    ("content", "values", "old_rows"),
    [
        ('n\ts\n1\t"a\n' + "2\tb\n" * 20 + '3\tc"\n', ['"a', *"b" * 20, 'c"'], 1),
        ('n\ts\n1\t"a\nb"\n', ["a\nb"], 1),
        ("n,s" + "\r1,a" * 200 + "\n", ["a"] * 200, 0),
        ("s\na|b\nc|d\n", ["a|b", "c|d"], 1),
    ],
    ids=["plain tsv", "quoted tsv", "cr", "one column"],
)
def test_new_jobs_get_all_rows_and_old_ones_keep_their_positions(
    tmp_path: Path, content: str, values: list[str], old_rows: int
) -> None:
    path = write(tmp_path / "a.csv", content)
    assert [row["s"] for row in read_with(path)] == values
    assert len(read(path, plan=OLD_PLAN)) == old_rows


def test_48_kb_of_cr_lines_are_not_one_huge_header(tmp_path: Path) -> None:
    path = write(tmp_path / "a.csv", "n,s" + "\r1,a" * 12_000 + "\n")
    assert read_with(path) == [{"n": 1, "s": "a"}] * 12_000


def test_the_rows_of_a_json_array_are_counted(tmp_path: Path) -> None:
    assert read_with(write(tmp_path / "a.json", '[{"a":\n1}, {"a": 2}\n]')) == [{"a": 1}, {"a": 2}]


def test_int96_keeps_the_year_9999(tmp_path: Path) -> None:
    table, path = pa.table({"end": [datetime.max] * 3}), tmp_path / "a.parquet"
    pq.write_table(table, path, use_deprecated_int96_timestamps=True, store_schema=False)
    assert read_with(path) == table.to_pylist()


@pytest.mark.parametrize(
    ("data", "log", "kind"),
    [
        ("t/y=1", "t/_delta_log/07.json", "Delta"),
        ("t/data/y=1", "t/metadata/v1.metadata.json", "Iceberg"),
    ],
)
def test_a_lakehouse_table_needs_the_list_of_its_files(
    tmp_path: Path, data: str, log: str, kind: str
) -> None:
    file = write(tmp_path / data / "a.parquet", "")
    write(tmp_path / log, "{}")
    for source in (tmp_path, tmp_path / "t", tmp_path / data / "*.parquet"):
        with pytest.raises(BadArgument, match=f"{kind} .* its current files"):
            list_tables(source)
    assert len(list_tables([file])) == 1


def test_the_description_of_a_data_set_is_no_row(tmp_path: Path) -> None:
    for name in ("a.json", "dataset_info.json", "state.json"):
        write(tmp_path / name, '{"a": 1}')
    assert read(tmp_path) == read(tmp_path / "dataset_info.json") == [{"a": 1}]


def test_a_table_in_memory_gets_advice() -> None:
    for inputs in (table := pa.table({"id": [1]}), table.to_pandas()):
        with pytest.raises(BadArgument, match="Save it as Parquet"):
            list_tables(inputs)


@pytest.mark.parametrize(
    ("content", "name", "values"),
    [
        ('n\ts\n1\t"a" b\n2\t"c\n3\td"\n4\t"e"\n', "s", ['"a" b', '"c', 'd"', '"e"']),
        ("s,\nWhere?,north\nWho?,Mia\n", "s", ["Where?", "Who?"]),
        ('n,"s, raw"\n1,  a\n', "s, raw", ["  a"]),
    ],
    ids=["plain tsv", "unnamed last column", "comma in a name"],
)
def test_only_a_job_from_0_4_keeps_its_reading(
    tmp_path: Path, content: str, name: str, values: list[str]
) -> None:
    path = write(tmp_path / "a.csv", content)
    assert [row[name] for row in read_with(path)] == values
    old = msgspec.json.decode(b'{"shard_bytes": 16384, "read_options": {}}', type=ReadPlan)
    assert read(path, plan=old) != read(path)


@pytest.mark.parametrize(
    ("content", "option"),
    [
        ('n\ts\n1\t"a\n2\tb"\n', "quoting"),
        ('s\n"a\nb"\n', "quoting"),
        ("Pets\t\t\na\tb\tc\nd\te\tf\n", "header"),
    ],
)
def test_a_file_with_two_readings_is_refused(tmp_path: Path, content: str, option: str) -> None:
    with pytest.raises(FileDamaged, match=f'read_options={{"{option}"'):
        read(write(tmp_path / "a.tsv", content))
