"""`raycons queue` on a real cluster, and queues between this release and an earlier one."""

import json
import pickle
import signal
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from raycons.cli.main import run
from raycons.cli.queue import _overview
from raycons.cli.queue_work import as_bytes
from raycons.features.queues import Length
from tests.cli.console import Console
from tests.cli.sandbox import TIMEOUT_S, Sandbox

ROOT = Path(__file__).parents[2]


@pytest.fixture
def sandbox(processes: None) -> Iterator[Sandbox]:
    sandbox = Sandbox()
    yield sandbox
    sandbox.close()


def program(sandbox: Sandbox, text: str) -> Any:
    """Run a program that has `cluster` and `queue`; returns its `found`."""
    lines = [
        f"import json, ray, raycons; assert raycons.__file__.startswith({str(ROOT)!r})",
        "cluster = raycons.connect('default'); queue = cluster.queue('jobs'); found = None",
        textwrap.dedent(text),
        "print(json.dumps(found))",
    ]
    done = subprocess.run(
        [sys.executable, "-c", "\n".join(lines)],
        cwd=ROOT,
        env=sandbox.environment,
        capture_output=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout.splitlines()[-1])


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--retry"], "--retry needs the name of a queue"),
        (["jobs", "--retry", "--discard"], "pass either --retry or --discard"),
        (["jobs", "--after=1"], "--after needs --put"),
        (["jobs", "--put=a", "--at-most=1"], "--at-most needs COMMAND"),
        (["jobs", "ls"], "to run 'ls' for each item, put -- before it"),
        (["jobs", "--id=7"], "--id needs --retry or --discard"),
    ],
)
def test_options_that_do_not_fit_are_named(
    arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["queue", *arguments]) == 2
    assert message in capsys.readouterr().err


def test_the_command_line_loads_no_class_from_an_item() -> None:
    with pytest.raises(ValueError, match="only a Python program can read"):
        as_bytes(pickle.dumps(Path("a")), "cloudpickle")


@pytest.mark.long
@pytest.mark.timeout(600)
def test_items_are_put_listed_worked_off_and_retried_from_the_shell(sandbox: Sandbox) -> None:
    sandbox.json("up", "--storage=memory", "--replicas=1")
    console = Console(sandbox)
    try:
        bad = console.json("queue", "jobs", "--put=bad")["id"]
        good = console.json("queue", "jobs", "--put=good", "--priority=1", "--key=k")["id"]
        later = console.json("queue", "jobs", "--put=later", "--after=1000")["id"]
        listed = [(each["value"], each["state"]) for each in console.json("queue", "jobs")]
        assert listed == [("bad", "free"), ("good", "free"), ("later", "delayed")]

        script = 'read v; [ $v = good ] || { echo "no $RAYCONS_DELIVERIES" >&2; exit 3; }; echo ok'
        worker = ("queue", "jobs", "--attempts=2", "--delay=0.1", "--timeout=2", "--")
        assert console.run(*worker, "no-such-program").returncode == 2
        worked = console.run(*worker, "sh", "-c", script)
        assert (worked.returncode, worked.stdout) == (0, b"ok\n")
        (failed,) = console.json("queue", "jobs", "--failed")
        assert (failed["id"], failed["error"]) == (bad, "exit code 3: no 2")
        assert b"exit code 3: no 2" in console.run("queue", "jobs", "--failed").stdout

        text = f"queue.every('0 0 1 1 *', 0); found = queue.ticket({good}).result()"
        assert program(sandbox, text) == "ok\n"
        overview = console.json("queue")
        lengths = {"name": "jobs", "free": 0, "delayed": 1, "taken": 0, "failed": 1}
        lengths["paused"] = False
        (retried,) = overview["queues"][0].pop("retry_errors") or [None]  # for a minute
        assert overview["queues"][0].pop("retries") == bool(retried)
        assert overview["queues"] == [lengths]
        assert overview["schedules"][0]["next"].endswith("-01-01T00:00:00+00:00")
        assert b"0 0 1 1 *" in console.run("queue").stdout
        unschedule = ("queue", "jobs", "--unschedule=0 0 1 1 *")
        assert [console.run(*unschedule).returncode for _ in range(2)] == [0, 1]
        assert console.json("queue", "jobs", "--discard", f"--id={later}")["discarded"] == 1
        assert console.json("queue", "jobs", "--retry")["retried"] == 1

        slow = ("queue", "jobs", "--", "sh", "-c", "echo begun; exec sleep 600")
        with sandbox.begin(*slow, stdout=subprocess.PIPE) as stopped:
            assert stopped.stdout is not None
            assert stopped.stdout.readline() == b"begun\n"
            stopped.terminate()
            with pytest.raises(subprocess.TimeoutExpired):  # the command goes on
                stopped.wait(1)
            stopped.terminate()
            assert stopped.wait(TIMEOUT_S) == 128 + signal.SIGTERM
        (returned,) = console.json("queue", "jobs")
        assert (returned["state"], returned["deliveries"]) == ("free", 0)
        assert returned["error"] == "exit code 3: no 2"  # still that of its last failure
    finally:
        console.close()


def test_the_overview_ends_while_others_create_queues() -> None:
    cluster = Mock(**{"queues.return_value": [Length("q2", 1, 0, 0)], "schedules.return_value": []})
    cluster.queue_stats.side_effect = [Mock(queues=(), next=f"q{n}") for n in range(1, 9)]
    assert [each.name for each in _overview(cluster).queues] == ["q2"]
    assert [call.args[0] for call in cluster.queue_stats.call_args_list] == ["", "q1", "q2"]
