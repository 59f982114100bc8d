"""All commands, calls, metrics, log lines and states in the guides for operators exist."""

import ast
import inspect
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons.features.api.blocking import Cluster
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.monitoring.metrics import TOTALS
from raycons.runtime.member.serving.archiving import Archiving
from raycons.runtime.member.spec import MemberState
from raycons.runtime.transport.counters import NAMES
from tests.cli.sandbox import Sandbox
from tests.deploy.commands import check
from tests.docs.pages import OPERATIONS, read

ROOT = Path(__file__).parents[2]
PAGE = "\n".join(map(read, (*OPERATIONS, "docs/guides/upgrading.md")))
SOURCES = "\n".join(path.read_text() for path in (ROOT / "raycons").rglob("*.py"))


def blocks(language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)


def commands() -> list[str]:
    lines = [line for block in blocks("console") for line in block.splitlines()]
    return [re.sub(r"^\$ (?:[A-Z_]+=\S+ )*", "", line) for line in lines]


def test_its_commands_exist() -> None:
    inline = re.findall(r"`((?:raycons|ray) [a-z][^`]*)`", PAGE)
    of_ours = [line for line in commands() + inline if line.split()[0] in ("raycons", "ray")]
    assert len(of_ours) >= 12
    for line in of_ours:
        if line not in ("ray start", "ray job submit"):  # named, not shown
            check(line)


def test_its_options_exist() -> None:
    from raycons.cli.clusters import down, up

    known = {option for parameter in (*up.params, *down.params) for option in parameter.opts}
    assert set(re.findall(r"`(--[a-z-]+)", "\n".join(map(read, OPERATIONS)))) <= known


def test_its_calls_take_these_arguments() -> None:
    callables: dict[str, Any] = {"backup": Cluster.backup}
    checked = 0
    for call in ast.walk(ast.parse("\n".join(blocks("python")))):
        if not isinstance(call, ast.Call) or not isinstance(call.func, ast.Attribute):
            continue
        of_ours = isinstance(call.func.value, ast.Name) and call.func.value.id == "raycons"
        called = getattr(raycons, call.func.attr) if of_ours else callables.get(call.func.attr)
        if called is not None:
            itself = [] if of_ours else [None]
            named = {keyword.arg: None for keyword in call.keywords if keyword.arg}
            inspect.signature(called).bind(*itself, *call.args, **named)
            checked += 1
    assert checked >= 5


def test_its_metrics_are_published() -> None:
    published = {
        *re.findall(r'"(raycons_[a-z_]+)"', SOURCES),
        *(name for name, _ in TOTALS.values()),
        *(f"raycons_transport_{name}" for name in NAMES),
        *(
            f"raycons_{field}"
            for status in (Engine.status, Archiving.status)
            for field in re.findall(r'"(\w+)":', inspect.getsource(status))
        ),
    }
    named = re.findall(r"`ray_(raycons_[a-z_]+)`", PAGE)
    assert len(named) >= 10
    assert {name.removesuffix("_total") for name in named} <= published


def test_its_log_lines_are_written() -> None:
    named = re.findall(r"`event=([a-z-]+)`", PAGE)
    assert len(named) >= 5
    for name in named:
        assert f"event={name} " in SOURCES or f'.event("{name}"' in SOURCES, name


def test_it_explains_every_state() -> None:
    explained = PAGE.partition("| state |")[2].partition("\n\n")[0]
    states = {*MemberState, "unreachable", "gone"}
    assert {state for state in states if f"`{state}`" not in explained} == set()


@pytest.mark.long
def test_what_was_saved_comes_back(sandbox: Sandbox, tmp_path: Path) -> None:
    """Both ways of the page: a backup of a running cluster, and the disks of a stopped one."""

    def run(program: list[str]) -> None:
        done = subprocess.run(
            program, env=sandbox.environment, cwd=tmp_path, capture_output=True, check=False
        )
        assert done.returncode == 0, done.stderr.decode()

    sandbox.environment["RAY_AUTH_MODE"] = "token"  # as the page says of every process that joins
    sandbox.json("up", "--name", "prod")
    sandbox.json("kv", "put", "a", "old", "--name", "prod")
    sandbox.json("kv", "put", "a", "new", "--name", "prod")
    run([sys.executable, "-c", blocks("python")[-1]])
    assert sandbox.json("kv", "get", "a", "--name", "restored")["value"] == "new"

    sandbox.json("down", "--name", "restored", "--destroy", "--yes")
    sandbox.json("down", "--name", "prod")
    save = next(line for line in commands() if line.startswith("tar "))
    run(["bash", "-c", save])
    fresh = sandbox.root / "data"
    fresh.rename(sandbox.root / "gone")
    fresh.mkdir()
    run(["tar", "-C", str(fresh), "-xzf", "prod.tar.gz"])
    sandbox.json("up", "--name", "prod")
    assert sandbox.json("kv", "get", "a", "--name", "prod")["value"] == "new"
    assert sandbox.json("kv", "get", "a", "--name", "prod", "--revision", "1")["value"] == "old"
    sandbox.json("down", "--name", "prod")
