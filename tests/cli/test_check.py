"""`raycons check`: exit codes, output, and models of the user."""

import json
from pathlib import Path
from typing import Any

import pytest

from raycons.cli import main
from raycons.verify import Operation, encoded
from raycons.verify.search import LinearizationSearch
from tests.cli.sandbox import Sandbox
from tests.verify.histories import concurrent_history, op

GOOD = [op(0, "put", 0, 1, "1"), op(1, "get", 2, 3, out="1")]
STALE = [*GOOD, op(0, "put", 4, 5, "2"), op(1, "get", 6, 7, out="1")]


def saved(path: Path, ops: list[Operation]) -> str:
    path.write_bytes(b"".join(map(encoded, ops)))
    return str(path)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "history.jsonl"


def report(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    whole: dict[str, Any] = json.loads(capsys.readouterr().out)
    return whole


def test_linearizable_is_code_zero(file: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["check", saved(file, GOOD), "--format", "json"]) == 0
    told = report(capsys)
    assert (told["verdict"], told["operations"], told["violation"]) == ("linearizable", 2, None)


def test_a_violation_is_code_one_and_is_shown(
    file: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    picture = tmp_path / "picture.svg"
    assert main.run(["check", saved(file, STALE), "--picture", str(picture)]) == 1
    out = capsys.readouterr().out
    assert "not linearizable" in out
    assert 'get: "1"  not possible where the state is "2"' in out
    assert picture.read_text().startswith("<svg")


def test_the_model_for_sessions_allows_old_values_but_no_way_back(
    file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["check", saved(file, STALE), "--model", "session"]) == 0
    back = [op(2, "get", 8, 9, out="2"), op(2, "get", 10, 11, out="1")]
    assert main.run(["check", saved(file, [*STALE, *back]), "--model", "session"]) == 1
    assert '"2" after 2 writes' in capsys.readouterr().out


def test_a_violation_as_json(file: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["check", saved(file, STALE), "--format", "json"]) == 1
    shown = report(capsys)["violation"]
    assert shown["key"] == "x"
    assert shown["impossible"]["call"] == 6
    assert [one["return"] for one in shown["operations"]] == [1, 5, 7]


def test_out_of_time_is_code_two(file: Path, capsys: pytest.CaptureFixture[str]) -> None:
    history = saved(file, concurrent_history(1, 2000, 8, 1))
    assert main.run(["check", history, "--timeout", "0", "--format", "json"]) == 2
    told = report(capsys)
    assert (told["verdict"], told["undecided_objects"]) == ("undecided", 1)


def test_bad_input_is_code_three_and_names_the_line(
    file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    saved(file, GOOD)
    file.write_bytes(file.read_bytes() + b'{"client": 3}\n')
    assert main.run(["check", str(file)]) == 3
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err == f"raycons: {file}: line 3: no 'op'\n"


@pytest.mark.parametrize(
    "text",
    [
        "{:index 0, :time 10, :type :invoke, :process 0, :f :write, :value 1}\n",
        "[#jepsen.history.Op{:index 0, :time 10, :type :invoke, :process 0, :f :read}]",
        '{"process": 0, "type": "invoke", "f": "read", "value": null, "time": 10}\n',
        '[\n{"process": "nemesis", "type": "info", "f": "start", "time": 10}\n]',
        "INFO  jepsen.util - 0\t:invoke\t:read\tnil\n",
    ],
)
def test_a_jepsen_history_is_refused_with_the_fields_to_convert(
    text: str, file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file.write_text(text)
    assert main.run(["check", str(file)]) == 3
    error = capsys.readouterr().err
    assert "Jepsen" in error
    assert "'process' becomes 'client'; 'f' becomes 'op'" in error


def test_a_missing_file_is_code_three(file: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["check", str(file)]) == 3
    assert "cannot be read" in capsys.readouterr().err


def test_a_value_that_the_model_cannot_take_is_code_three(
    file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    history = saved(file, [op(0, "add", 0, 1, "one")])
    assert main.run(["check", history, "--model", "counter"]) == 3
    assert "line 1: the add has 'one' as 'value': expected a number" in capsys.readouterr().err


def test_a_model_that_fails_is_no_verdict(
    file: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    source = tmp_path / "mine.py"
    source.write_text(
        "from raycons.verify import Model\n"
        "class Broken(Model):\n"
        "    operations = ('look',)\n"
        "    def initial(self):\n"
        "        return 0\n"
        "    def step(self, state, op):\n"
        "        raise RuntimeError('not today')\n"
    )
    history = saved(file, [op(0, "look", 0, 1, out=True)])
    assert main.run(["check", history, "--model", f"{source}:Broken"]) == 3
    assert "not today" in capsys.readouterr().err
    source.write_text("class Broken(\n")
    assert main.run(["check", history, "--model", f"{source}:Broken"]) == 2
    assert "cannot be loaded" in capsys.readouterr().err


FLAG = """
from raycons.verify import IMPOSSIBLE, Model

class Flag(Model):
    operations = ('raise', 'look')
    def initial(self):
        return False
    def step(self, state, op):
        if op.op == 'raise':
            return True
        return state if op.unknown or op.out == state else IMPOSSIBLE
"""


def flags(file: Path) -> list[str]:
    """What checks a good history of a model of one's own."""
    source = file.with_name("mine.py")
    source.write_text(FLAG)
    history = saved(file, [op(0, "raise", 0, 1), op(0, "look", 2, 3, out=True)])
    return ["check", history, "--model", f"{source}:Flag"]


def test_a_state_that_cannot_be_remembered_is_the_models(
    file: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    arguments = flags(file)
    file.with_name("mine.py").write_text(FLAG.replace("return False", "return bytearray()"))
    assert main.run(arguments) == 3
    assert "a model's state must be hashable" in capsys.readouterr().err


@pytest.mark.parametrize("built_in", [True, False])
def test_an_error_of_the_checker_is_not_blamed_on_the_model(
    file: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    built_in: bool,
) -> None:
    def broken(*_: object) -> None:
        raise KeyError("a bug")

    monkeypatch.setattr(LinearizationSearch, "_next_state", broken)
    arguments = ["check", saved(file, GOOD)] if built_in else flags(file)
    assert main.run(arguments) == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith("raycons: unexpected KeyError: 'a bug' (set RAYCONS_DEBUG=1")


@pytest.mark.parametrize(
    "arguments", [["--model", "stack"], ["--model", "no.such:Thing"], ["--picture", "a.gif"]]
)
def test_wrong_usage_is_code_two_and_says_nothing_on_stdout(
    file: Path, arguments: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main.run(["check", saved(file, GOOD), *arguments]) == 2
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize(
    ("model", "ops"),
    [
        ("queue", [op(0, "enqueue", 0, 1, 5), op(0, "dequeue", 2, 3, out=5)]),
        ("lock", [op(0, "acquire", 0, 1, "a", out=True), op(1, "release", 2, 3, "a", out=True)]),
        ("counter", [op(0, "add", 0, 1, 5), op(0, "get", 2, 3, out=5)]),
        ("fenced-lock", [op(0, "acquire", 0, 1, "a", out=7), op(0, "release", 2, 3, "a")]),
        ("rwlock", [op(0, "write", 0, 1, "a", out=7), op(0, "release", 2, 3, "a")]),
        ("semaphore", [op(0, "acquire", 0, 1, "a", old=2), op(0, "release", 2, 3, "a")]),
    ],
)
def test_built_in_models(file: Path, model: str, ops: list[Operation]) -> None:
    assert main.run(["check", saved(file, ops), "--model", model]) == 0
    assert main.run(["check", saved(file, ops[1:]), "--model", model]) == 1
    assert main.run(["check", saved(file, ops)]) == 3  # no operations of the default model


@pytest.mark.parametrize(
    ("model", "wrong", "words"),
    [
        ("lock", op(0, "acquire", 0, 1), "the acquire has no 'value', which names the owner"),
        ("lock", op(0, "release", 0, 1, "a", out="ok"), "the release returned 'ok': expected"),
        ("lock", op(0, "acquire", 0, 1, "a", out=0), "the acquire returned 0: expected true"),
        ("fenced-lock", op(0, "release", 0, 1, "a", out=0), "the release returned 0: expected"),
        ("semaphore", op(0, "acquire", 0, 1, "a"), "the acquire has None as 'old': expected"),
        ("rwlock", op(0, "read", 0, 1), "the read has no 'value' that names the holder"),
        ("fenced-lock", op(0, "acquire", 0, 1, "a", out="ok"), "the acquire returned 'ok'"),
        ("queue", op(0, "enqueue", 0, 1), "an enqueue without 'value'"),
        ("counter", op(0, "add", 0, 1), "the add has None as 'value': expected a number"),
        ("counter", op(0, "get", 0, 1), "the get returned None: expected a number"),
    ],
)
def test_what_makes_no_sense_to_a_model_is_bad_input(
    file: Path, capsys: pytest.CaptureFixture[str], model: str, wrong: Operation, words: str
) -> None:
    right = {"rwlock": "read", "queue": "enqueue", "counter": "add"}.get(model, "acquire")
    history = saved(file, [op(1, right, 0, 1, 5, old=1), wrong])
    assert main.run(["check", history, "--model", model]) == 3
    captured = capsys.readouterr()
    assert captured.out == ""
    assert f"line 2: {words}" in captured.err


def test_a_model_of_ones_own(file: Path) -> None:
    arguments = flags(file)
    assert main.run(arguments) == 0
    saved(file, [op(0, "look", 2, 3, out=True)])
    assert main.run(arguments) == 1


def test_a_history_can_come_from_a_pipe(sandbox: Sandbox, file: Path) -> None:
    history = Path(saved(file, GOOD)).read_bytes()
    done = sandbox.run("check", "-", "--format", "json", stdin=history)
    assert json.loads(done.stdout)["operations"] == len(GOOD)


@pytest.mark.parametrize(
    "command", [["check", "h.jsonl", "--picture"], ["chaos", "--picture"], ["simulate", "--trace"]]
)
def test_a_picture_without_a_directory_is_refused_at_once(
    command: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    seed = ["--seed", "1"] if command[0] == "simulate" else []
    assert main.run([*command, str(tmp_path / "none" / "a.svg"), *seed]) == 2
    assert "there is no such directory; create it first" in capsys.readouterr().err


@pytest.mark.parametrize("content", [b"", b"\n\n", b"[]"])
def test_a_history_without_operations_is_bad_input(
    file: Path, capsys: pytest.CaptureFixture[str], content: bytes
) -> None:
    file.write_bytes(content)
    assert main.run(["check", str(file), "--format", "json"]) == 3
    output, errors = capsys.readouterr()
    assert not output
    assert "no operations" in errors
