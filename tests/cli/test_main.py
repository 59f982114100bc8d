"""Exit codes and error messages, without Ray."""

import inspect
import io
import re
import subprocess
import sys
import warnings
from collections.abc import Iterator
from types import ModuleType
from unittest.mock import AsyncMock

import click
import pytest
import ray

from raycons.cli import main
from raycons.errors import BadArgument, ClusterNotFound, NoSuchMember, Unavailable
from raycons.features.api import members
from raycons.runtime.cluster import connection, joining
from raycons.runtime.cluster.ray_connection import connecting
from raycons.runtime.store import filesystem


@pytest.fixture
def failing(monkeypatch: pytest.MonkeyPatch) -> list[Exception]:
    """Makes `raycons status` raise what the test puts in the list."""
    errors: list[Exception] = []

    @click.command()
    def status() -> None:
        raise errors[0]

    def get_command(self: object, context: object, name: str) -> click.Command:
        return status

    monkeypatch.setattr(main.LazyGroup, "get_command", get_command)
    return errors


def test_advice_is_a_note_without_code(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    @click.command()
    def status() -> None:
        warnings.warn("replicas=2: 3 is better", stacklevel=1)

    monkeypatch.setattr(main.LazyGroup, "get_command", lambda *_: status)
    assert main.run(["status"]) == 0
    assert capsys.readouterr().err == "replicas=2: 3 is better\n"


@pytest.mark.parametrize(
    ("error", "code", "line"),
    [
        (NoSuchMember("no member 9;\n it has [1]"), 1, "raycons: no member 9; it has [1]\n"),
        (BadArgument("replicas=0: too few"), 2, "raycons: replicas=0: too few\n"),
        (
            ExceptionGroup("unhandled", [Unavailable("no leader answers")]),
            1,
            "raycons: no leader answers\n",
        ),
        (
            KeyError("x"),
            1,
            "raycons: unexpected KeyError: 'x' (set RAYCONS_DEBUG=1 for the traceback)\n",
        ),
    ],
)
def test_an_error_is_one_line_and_a_code(
    failing: list[Exception],
    capsys: pytest.CaptureFixture[str],
    error: Exception,
    code: int,
    line: str,
) -> None:
    failing.append(error)
    assert main.run(["status"]) == code
    captured = capsys.readouterr()
    assert (captured.out, captured.err) == ("", line)


def test_a_ray_that_hangs_at_exit_does_not_change_the_exit_code(
    failing: list[Exception],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def refuse() -> None:
        raise RuntimeError("the core worker hangs")

    monkeypatch.setattr(ray, "shutdown", refuse)
    failing.append(BadArgument("replicas=0: too few"))
    with pytest.raises(SystemExit) as ended:
        main.main(["status"])
    assert ended.value.code == 2
    first, second = capsys.readouterr().err.splitlines()
    assert first == "raycons: replicas=0: too few"
    assert second.startswith(
        "raycons: cannot disconnect from Ray: unexpected RuntimeError: the core"
    )


# What the API says, with the line of code that says it.
ADVICE = [
    (joining, "raycons.start({name!r}) creates it", "`raycons up --name prod` creates it"),
    (members, "raycons.start({name!r}) creates one", "`raycons up --name prod` creates one"),
    (connection, "raycons.start({name!r})", "`raycons up --name prod`"),
    (filesystem, "start(path=...)", "`raycons up --path ...`"),
    (connecting, "ray.init(address=...), or raycons.start(...)", "`raycons up`"),
]


@pytest.mark.parametrize(("module", "says", "command"), ADVICE)
def test_advice_names_the_command(module: ModuleType, says: str, command: str) -> None:
    assert says in inspect.getsource(module)  # else this test is about what nobody says
    message = re.sub(r"{(self\.)?name!r}", "'prod'", says)
    told = main.explain(ClusterNotFound(f"set RAY_ADDRESS, or call {message} again"))
    assert command in told
    assert "start(" not in told


def test_a_warning_names_the_command_too(capsys: pytest.CaptureFixture[str]) -> None:
    with main.show_warnings_as_notes():
        warnings.warn("set it before, or call start(path=...)", stacklevel=1)
    assert capsys.readouterr().err == "set it before, or call `raycons up --path ...`\n"


def test_debugging_shows_the_traceback(
    failing: list[Exception], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(main.DEBUG_VARIABLE, "1")
    failing.append(NoSuchMember("no member 9"))
    with pytest.raises(NoSuchMember):
        main.run(["status"])


@pytest.mark.parametrize(
    "arguments",
    [
        ["nonsense"],
        ["kv", "get"],
        ["kv", "cas", "a", "b"],
        ["kv", "cas", "a", "b", "--expect", "c", "--expect-absent"],
        ["kv", "range", "a", "--start", "b"],
        ["bench", "write", "--clients", "0"],
        ["bench", "write", "--seconds", "0"],
        ["bench", "failover", "--fault", "flood"],
        ["bench", "compare", "--peers", "etcd,consul"],
        ["bench", "compare", "--clients", "1,0"],
        ["bench", "compare", "--peers", "redis", "--processes", "0"],
        ["members", "remove", "three"],
        ["up", "--port-range", "7000"],
        ["up", "--port-range", "7000-"],
        ["up", "--quorums", "half"],
        ["up", "--quorums", "weights=3,-1"],
    ],
)
def test_wrong_usage_is_code_two(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(arguments) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert "Error" in captured.err


@pytest.mark.parametrize(
    ("answer", "code", "says"),
    [("", 2, "no terminal: add --yes"), ("n\n", 1, "nothing was stopped or removed")],
)
def test_data_is_removed_only_after_a_yes(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    answer: str,
    code: int,
    says: str,
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(answer))
    monkeypatch.setattr("raycons.stop", lambda *asked, **more: pytest.fail("it was stopped"))
    assert main.run(["down", "--destroy"]) == code
    told = capsys.readouterr().err
    assert says in told
    assert "interrupted" not in told


@pytest.mark.parametrize(("lost", "says"), [("", "its data is kept"), ("why", "it has lost data")])
def test_down_says_whether_the_data_is_kept(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], lost: str, says: str
) -> None:
    monkeypatch.setattr("raycons.features.api.blocking.stop_without_ray", lambda *_, **__: False)
    monkeypatch.setattr("raycons.runtime.cluster.lifecycle.stop", AsyncMock(return_value=lost))
    monkeypatch.setattr("raycons.cli.clusters.configure_ray", lambda: None)
    monkeypatch.setattr("raycons.cli.clusters._end_unused_ray", lambda: False)
    assert main.run(["down", "--format", "table"]) == 0
    told = capsys.readouterr()
    assert says in told.out and lost in told.err


@pytest.mark.parametrize("command", list(main.COMMANDS))
def test_every_command_has_help(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run([command, "--help"]) == 0
    assert "Usage: raycons" in capsys.readouterr().out


@pytest.mark.parametrize("name", list(main.COMMANDS))
def test_the_catalog_has_the_summary_of_each_command(name: str) -> None:
    command = main.cli.get_command(click.Context(main.cli), name)
    assert main.COMMANDS[name].summary == command.get_short_help_str(sys.maxsize)


def test_the_help_groups_the_commands(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.run(["--help"]) == 0
    shown = capsys.readouterr().out
    assert "Raft and Paxos as Ray actors" in shown
    assert "Run a cluster:\n  up " in shown and "Measure the protocols:\n  bench " in shown


def test_the_help_cuts_off_no_summary(capsys: pytest.CaptureFixture[str]) -> None:
    for words in ([], *([name] for name in main.COMMANDS)):
        assert main.run([*words, "--help"]) == 0
        assert "...\n" not in capsys.readouterr().out.partition("Show this message")[2], words


def test_every_command_gives_json() -> None:
    def leaves(command: click.Command) -> Iterator[click.Command]:
        if isinstance(command, click.Group):
            context = click.Context(command)
            for name in command.list_commands(context):
                yield from leaves(command.get_command(context, name))
        else:
            yield command

    found = list(leaves(main.cli))
    assert len(found) > len(main.COMMANDS)
    for command in found:
        if command.name in ("lock", "elect"):  # what they print is their COMMAND's
            continue
        choices = [each.type for each in command.params if "--format" in each.opts]
        assert [tuple(choice.choices) for choice in choices] == [("table", "json")], command.name


@pytest.mark.usefixtures("processes")
def test_help_does_not_load_ray() -> None:
    code = (
        "import sys; from raycons.cli.main import COMMANDS, run\n"
        "assert not any(run([name, '--help']) for name in COMMANDS)\n"
        "sys.exit('ray' in sys.modules)"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, timeout=60, check=False
    )
    assert done.returncode == 0, done.stderr.decode()
