"""The reader of histories takes what other tools write, and names a line that it refuses."""

import json
from pathlib import Path
from typing import Any

import pytest

from raycons.errors import BadHistory
from raycons.verify import check, encoded, read_history

GOOD: dict[str, Any] = {
    "client": 0, "op": "cas", "key": "x", "value": "1", "old": None, "out": True,
    "call": 10, "return": 20,
}  # fmt: skip


def write(path: Path, *lines: dict[str, Any] | str) -> Path:
    text = "\n".join(line if isinstance(line, str) else json.dumps(line) for line in lines)
    path.write_text(text + "\n")
    return path


def without(field: str, **changes: object) -> dict[str, Any]:
    return {name: value for name, value in {**GOOD, **changes}.items() if name != field}


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ('{"client": 1, "op": "pu', "not a JSON object"),
        ("[]", "not a JSON object"),
        ({**GOOD, "op": "increment"}, "op 'increment' is not one of append, cas"),
        ({**GOOD, "call": 30}, "returns at 20, before its call at 30"),
        ({**GOOD, "call": "10 ms"}, "Expected `int`"),
        ({**GOOD, "call": 1.7664593281234568e18}, "which was rounded; write it as an integer"),
        ({**GOOD, "call": 1.5}, "Expected `int`"),
        ({**GOOD, "client": -1}, "client -1"),
        ({**GOOD, "client": True}, "Expected `int`"),
        ({**GOOD, "key": 5.5}, "Expected `str`"),
        ({**GOOD, "key": None}, "Expected `str`"),
        ({**GOOD, "op": ["cas"]}, "op"),
        ({**GOOD, "out": 1}, "true or false"),
        ({**GOOD, "return": None}, "an answer"),
        (without("out", op="delete", outt=True), "no 'out', but an unknown field 'outt'"),
        ({**GOOD, "op": "put"}, "a put returned True: expected null"),
        ({**GOOD, "op": "delete", "out": "yes"}, "a delete returned"),
        (without("return"), "no 'return'"),
        (without("client"), "no 'client'"),
        (without("old"), "a cas without 'old'"),
        (without("value"), "a cas without 'value'"),
        (without("out", op="get"), "a get without 'out'"),
    ],
)
def test_a_bad_line_is_named(tmp_path: Path, line: dict[str, Any] | str, complaint: str) -> None:
    first = {**GOOD, "call": 0, "return": 1, "client": 7}
    last = {**GOOD, "call": 100, "return": 101}
    with pytest.raises(BadHistory, match=r"^line 2: ") as caught:
        read_history(write(tmp_path / "bad", first, line, last))
    assert complaint in str(caught.value)


@pytest.mark.parametrize(
    ("second", "is_bad"),
    [
        ({}, True),  # the same again
        ({"call": 15, "return": 30}, True),
        ({"call": 0, "return": 11}, True),
        ({"call": 20, "return": 30}, False),
        ({"call": 15, "return": 30, "client": 1}, False),
    ],
)
def test_a_client_does_one_thing_at_a_time(
    tmp_path: Path, second: dict[str, Any], is_bad: bool
) -> None:
    path = write(tmp_path / "two", GOOD, {**GOOD, **second})
    if not is_bad:
        assert len(read_history(path)) == 2
        return
    with pytest.raises(BadHistory, match=r"^line \d: client 0 calls at \d+, while"):
        read_history(path)


def test_a_client_may_go_on_after_an_unknown_outcome(tmp_path: Path) -> None:
    unknown = {**GOOD, "out": None, "return": None}
    assert len(read_history(write(tmp_path / "a", unknown, {**GOOD, "call": 15}))) == 2
    with pytest.raises(BadHistory, match=r"^line 2: "):
        read_history(write(tmp_path / "b", unknown, {**GOOD, "call": 10}))


def test_a_truncated_last_line_is_named(tmp_path: Path) -> None:
    path = write(tmp_path / "cut", GOOD, {**GOOD, "call": 30, "return": 40})
    path.write_bytes(path.read_bytes()[:-9])
    with pytest.raises(BadHistory, match=r"^line 2: not a JSON object"):
        read_history(path)


@pytest.mark.parametrize("depth", [400, 900, 100_000])
def test_a_line_nested_too_deeply_is_named(tmp_path: Path, depth: int) -> None:
    deep = "[" * depth + "]" * depth
    line = f'{{"client": 1, "op": "put", "key": "x", "value": {deep}, "call": 1, "return": null}}'
    with pytest.raises(BadHistory, match=r"^line 2: nested too deeply"):
        read_history(write(tmp_path / "deep", GOOD, line))


@pytest.mark.parametrize(("begin", "end"), [("[", "]"), ('{"a":', "}")])
def test_the_deepest_line_can_be_checked(tmp_path: Path, begin: str, end: str) -> None:
    deep = begin * 399 + "1" + end * 399
    line = f'{{"client": 1, "op": "get", "key": "x", "out": {deep}, "call": 1, "return": 2}}'
    assert "not linearizable" in str(check(read_history(write(tmp_path / "deep", line)))).lower()


def test_what_is_not_needed_may_be_missing(tmp_path: Path) -> None:
    line = '{"client": 1, "op": "put", "key": "x", "value": [1], "call": 1, "return": null}'
    assert read_history(write(tmp_path / "short", line))[0].value == [1]


def test_a_file_that_is_not_there(tmp_path: Path) -> None:
    with pytest.raises(BadHistory, match="the file cannot be read: No such file"):
        read_history(tmp_path / "none")


def test_an_empty_file_is_an_empty_history(tmp_path: Path) -> None:
    assert read_history(write(tmp_path / "empty")) == []


def test_what_is_written_is_read(tmp_path: Path) -> None:
    ops = read_history(write(tmp_path / "a", GOOD, {**GOOD, "call": 30, "return": 31, "value": {}}))
    (tmp_path / "b").write_bytes(b"".join(map(encoded, ops)))
    assert read_history(tmp_path / "b") == ops
    assert json.loads(encoded(ops[0])) == GOOD


# --- what other tools write -----------------------------------------------------------------------

ROWS = [
    {**GOOD, "old": 4, "value": "ü"},
    {**GOOD, "op": "put", "out": None, "value": [1], "client": 1, "return": None},
    {**GOOD, "op": "get", "out": 4, "value": None, "call": 30, "return": 40},
]
LINES = "".join(json.dumps(row, ensure_ascii=False) + "\n" for row in ROWS)


def as_pandas(row: dict[str, Any]) -> dict[str, Any]:
    """A column with a null has floats, and NaN for the null; the index is one more column."""
    floats = {name: float(row[name] or "nan") for name in ("return", "call")}
    out = float(row["out"]) if type(row["out"]) is int else row["out"]
    return {"index": 3, **row, **floats, "out": out}


WRITTEN = {
    "pandas, lines": "\n".join(json.dumps(as_pandas(row)) for row in ROWS),
    "pandas, records": json.dumps([as_pandas(row) for row in ROWS]),
    "an array": json.dumps(ROWS, ensure_ascii=False),
    "an array, a line for each": "[\n" + LINES.replace("}\n", "},\n").rstrip(",\n") + "\n]\n",
    "jq": "\n".join(json.dumps(row, indent=2) for row in ROWS),
    "jq --slurp": json.dumps(ROWS, indent=2),
    "quoted numbers": LINES.replace("10,", '"10",').replace("20}", '"20"}'),
    "lines of spaces": "  \n" + LINES.replace("}\n", "}\n \t\n") + "   ",
    "Windows": LINES.replace("\n", "\r\n"),
}


@pytest.mark.parametrize("text", WRITTEN.values(), ids=WRITTEN)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_what_other_tools_write_is_the_same_history(
    tmp_path: Path, text: str, encoding: str
) -> None:
    (tmp_path / "plain").write_text(LINES, encoding="utf-8")
    (tmp_path / "other").write_text(text, encoding=encoding, newline="")
    read = read_history(tmp_path / "other")
    assert read == read_history(tmp_path / "plain")
    assert [type(one.returned) for one in read] == [int, type(None), int]


def test_a_whole_number_is_the_same_value_with_and_without_a_fraction(tmp_path: Path) -> None:
    put = {**GOOD, "op": "put", "out": None, "value": [4, {"a": 1}]}
    get = {**GOOD, "op": "get", "out": [4.0, {"a": 1.0}], "value": None, "call": 30, "return": 40}
    assert check(read_history(write(tmp_path / "both", put, get))).answer == "linearizable"


def test_numbers_as_keys_are_the_same_text(tmp_path: Path) -> None:
    rows = (
        {**GOOD, "key": 7},
        {**GOOD, "key": 7.0, "client": 1},
        {**GOOD, "key": "7", "client": 2},
    )
    assert {one.key for one in read_history(write(tmp_path / "keys", *rows))} == {"7"}


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        (json.dumps(ROWS, indent=1)[:-2], "line 33: not a JSON object"),
        (json.dumps(ROWS, indent=1)[:-40], "line 24: not a JSON object"),
        (json.dumps([*ROWS, {"client": 3}], indent=1), "line 34: no 'op'"),
        ("\n \n" + json.dumps({**GOOD, "call": 30}), "line 3: it returns at 20"),
        (
            f"{json.dumps(GOOD)}\n\n{json.dumps(GOOD)}",
            "line 3: client 0 calls at 10, while its oper",
        ),
    ],
)
def test_a_bad_operation_is_named_by_its_line_in_any_form(
    tmp_path: Path, text: str, complaint: str
) -> None:
    (tmp_path / "bad").write_text(text)
    with pytest.raises(BadHistory, match="^" + complaint):
        read_history(tmp_path / "bad")
