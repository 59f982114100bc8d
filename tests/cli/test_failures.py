"""What the commands show while work fails, and how they run a part of it again."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raycons.cli.main import run
from tests.cli.console import Console
from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(400)

# It leaves three batches in which nothing succeeds, and a batch, a job and a queue with failures.
PROGRAM = """
import os, sys
import ray, raycons

folder = sys.argv[1]
cluster = raycons.connect("default")
light, options = ray.remote(num_cpus=0), {"parallel": 1, "num_cpus": 0}

def over_quota(_):
    raise raycons.RetryAfter(1)

def picky(number):
    if not os.path.exists(f"{folder}/mended") and (number % 2 or number == 290):
        raise KeyError(number) if number % 2 else OSError("no disk")
    return number

limiter = cluster.limiter("api", 1, per=3600)
limiter.take()
with open(f"{folder}/in.csv", "w") as rows:
    print("id", *range(285, 295), sep="\\n", file=rows)

cluster.map("quota", light(over_quota), range(5), attempts=3, parallel=1)
cluster.map("limited", light(lambda _: limiter.take()), range(2), concurrency=2, parallel=1)
cluster.map_batches("quota-rows", over_quota, rows.name, output=f"{folder}/none", **options)
cluster.map("units", light(picky), range(300), parallel=1).watch()
cluster.map_batches(
    "rows", lambda rows: {"id": [*map(picky, rows["id"].tolist())]}, rows.name,
    output=f"{folder}/out", errors="return", **options,
).watch()
queue = cluster.queue("items", attempts=1)
queue.put_all([1, 290, 3])
queue.work(picky, timeout=0)
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("failures")


@pytest.fixture(scope="module")
def console(processes: None, folder: Path) -> Iterator[Console]:
    sandbox = Sandbox()
    try:
        sandbox.json("up", "--storage=memory", "--replicas=1")
        command = [sys.executable, "-c", PROGRAM, str(folder)]
        subprocess.run(command, env=sandbox.environment, timeout=2 * TIMEOUT_S, check=True)
        (folder / "mended").touch()
        console = Console(sandbox)
        yield console
        console.close()
    finally:
        sandbox.close()


@pytest.mark.long
def test_units_are_paged_and_retried_by_group_or_number(console: Console) -> None:
    def numbers(*options: str) -> list[int]:
        return [each["number"] for each in console.json("job", "units", "--failed", *options)]

    common, rare = console.json("job", "units", "--errors")
    assert (common["count"], rare["count"], rare["error"]) == (150, 1, "OSError: no disk")
    assert rare["id"].encode() in console.run("job", "units", "--errors").stdout
    assert numbers(f"--group={common['id']}", "--after=287", "--limit=2") == [289, 291]
    assert console.json("job", "units", "--retry", f"--group={rare['id']}")["retried"] == 1
    assert console.json("job", "units", "--retry", "--unit=1", "--unit=2")["retried"] == 1
    assert b"no such failed units" in console.run("job", "units", "--retry", "--unit=2").stdout
    assert b"from 0 to 299" in console.run("job", "units", "--retry", "--unit=300").stderr
    console.run("job", "units", "--watch")
    assert numbers() == [*range(3, 300, 2)]


def test_rows_are_paged_and_retried_by_group(console: Console) -> None:
    common, rare = console.json("job", "rows", "--errors")
    listing = "job", "rows", "--failed", f"--group={common['id']}"
    first, second = console.json(*listing, "--limit=2")
    rest = console.json(*listing, f"--after={first['file']}:{first['number']}")
    assert (len(rest), rest[0]) == (4, second)
    assert console.json("job", "rows", "--retry", f"--group={common['id']}")["retried"] == 5
    console.run("job", "rows", "--watch")
    assert [each["id"] for each in console.json("job", "rows", "--errors")] == [rare["id"]]


def test_items_are_paged_and_retried_by_group(console: Console) -> None:
    common, rare = console.json("queue", "items", "--errors")
    first, second = console.json("queue", "items", "--failed", f"--group={common['id']}")
    later = console.json("queue", "items", "--failed", f"--after-id={first['id']}")
    assert [each["value"] for each in later] == ["290", second["value"]]
    assert console.json("queue", "items", "--retry", f"--group={rare['id']}")["retried"] == 1
    console.run("queue", "items", "--timeout=0", "--attempts=2", "--", "false")
    (queue,) = console.json("queue")["queues"]
    assert (queue["retries"], queue["retry_errors"][0]["error"][:11]) == (1, "exit code 1")
    assert b"retries in the last minute: 1" in console.run("queue").stdout


@pytest.mark.parametrize(
    ("name", "trouble"),
    [("quota", "RetryAfter: 1.0"), ("quota-rows", "RetryAfter: 1.0"), ("limited", "limiter 'api'")],
)
def test_a_batch_in_which_nothing_succeeds_says_why(
    console: Console, name: str, trouble: str
) -> None:
    def shown() -> Any:
        found = console.json("job", name)
        return trouble in found["trouble"] and found

    found = eventually(shown)
    assert (found["state"], found["left_s"], found["failed"]) == ("waiting", None, 0)
    assert (found["retries"] > 0) == (name != "limited")
    assert (b"retries in" in console.run("job", name).stdout) == (name != "limited")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["job", "a", "--group=1"], "--group needs --failed or --retry"),
        (["job", "a", "--failed", "--unit=0"], "--unit needs --retry"),
        (["queue", "a", "--group=1"], "--group needs --failed, --retry or --discard"),
        (["queue", "--after-id=1"], "--after-id needs a listing"),
    ],
)
def test_options_that_do_not_fit_are_named(
    arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(arguments) == 2
    assert message in capsys.readouterr().err
