"""The commands on a real cluster, from `up` to `down`."""

import base64
import contextlib
import json
import os
import pty
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from subprocess import PIPE
from typing import Any

import pytest

from raycons.runtime.system.processes import start_time
from tests.cli.console import Console
from tests.cli.sandbox import TIMEOUT_S, Sandbox, without_route_warning
from tests.recording import Recordings

PORTS = range(23600, 23650)
UP = ("--storage=memory", f"--port-range={PORTS[0]}-{PORTS[-1]}", "--repair-grace=12.5")


@pytest.fixture(scope="module")
def running(processes: None) -> Iterator[Sandbox]:
    """A sandbox with a cluster that `raycons up` made."""
    sandbox = Sandbox()
    try:
        status = sandbox.json("up", *UP)
        assert status["leader"] in status["voters"] == [1, 2, 3]
        yield sandbox
    finally:
        sandbox.close()


@pytest.fixture(scope="module")
def console(running: Sandbox) -> Iterator[Console]:
    """For all that needs no process of its own."""
    console = Console(running)
    yield console
    console.close()


def test_up_again_finds_the_same_cluster(running: Sandbox, console: Console) -> None:
    assert running.json("up", *UP)["uuid"] == console.json("status")["uuid"]


def test_a_program_joins_without_any_setting(running: Sandbox, console: Console) -> None:
    program = "import raycons; raycons.connect('default').kv().put('from/a/program', b'1')"
    subprocess.run(
        [sys.executable, "-c", program], env=running.environment, timeout=TIMEOUT_S, check=True
    )
    assert console.run("kv", "get", "from/a/program").stdout.strip() == b"1"


def test_up_with_other_settings_is_refused(console: Console) -> None:
    """By all the options: what each of them sets is what the cluster compares."""
    done = console.run(
        *("up", "--replicas=5", "--storage=disk", "--transport=actor", "--reads=lease"),
        *("--protocol=multipaxos", "--quorums=prepare=4,accept=2"),
        *("--path=/elsewhere", "--port-range=1-9", "--repair-grace=7", "--fault-injection"),
    )
    assert done.returncode == 1
    told = done.stderr.decode()
    for difference in (
        "replicas is 3, asked for 5",
        "storage is 'memory', asked for 'disk'",
        "protocol is 'raft', asked for 'multipaxos'",
        "quorums is 'majority', asked for 'prepare=4,accept=2'",
        "transport is 'tcp', asked for 'actor'",
        "reads is 'read-index', asked for 'lease'",
        "path is None, asked for '/elsewhere'",
        f"port_range is ({PORTS[0]}, {PORTS[-1]}), asked for (1, 9)",
        "repair_grace is 12.5, asked for 7.0",
        "fault_injection is False, asked for True",
    ):
        assert difference in told
    assert "Traceback" not in told
    assert done.stdout == b""


def test_members_listen_where_up_said(console: Console) -> None:
    addresses = [replica["address"] for replica in console.json("status")["replicas"]]
    ports = {int(address.rpartition(":")[2]) for address in addresses}
    assert len(ports) == 3
    assert ports <= set(PORTS)


def test_a_value_goes_in_and_comes_out(running: Sandbox, console: Console) -> None:
    put = running.json("kv", "put", "a/1", "one")
    got = console.json("kv", "get", "a/1")
    assert (got["value"], got["revision"], got["version"]) == ("one", put["revision"], 1)
    assert running.run("kv", "get", "a/1").stdout == b"one"


def test_bytes_that_are_no_text_survive(console: Console) -> None:
    content = bytes(range(256))
    assert console.run("kv", "put", "raw", "-", stdin=content).returncode == 0
    assert console.run("kv", "get", "raw").stdout == content
    assert base64.b64decode(console.json("kv", "get", "raw")["value_base64"]) == content


def test_an_absent_key_is_exit_code_one(console: Console) -> None:
    assert console.json("kv", "get", "nothing", code=1) == {"key": "nothing", "found": False}


def test_a_stale_read_reports_its_age(console: Console) -> None:
    console.json("kv", "put", "stale/1", "one")
    got = console.json("kv", "get", "stale/1", "--stale")
    assert (got["value"], got["version"]) == ("one", 1)
    assert 0 <= got["lag_s"] < 60
    shown = console.run("kv", "get", "stale/1", "--stale")
    assert shown.stdout == b"one"
    assert re.fullmatch(rb"at most \d+\.\d{3} s old\n", shown.stderr)
    listed = console.json("kv", "range", "stale/", "--stale")
    assert [one["key"] for one in listed["entries"]] == ["stale/1"]
    assert 0 <= listed["lag_s"] < 60
    assert b" s old" in console.run("kv", "range", "stale/", "--stale").stdout


def test_a_stale_read_of_an_absent_key_reports_its_age(console: Console) -> None:
    console.json("kv", "put", "stale/10", "ten")
    absent = console.json("kv", "get", "stale/", "--stale", code=1)
    assert (absent["key"], absent["found"]) == ("stale/", False)
    assert 0 <= absent["lag_s"] < 60


def test_a_fresh_read_reports_no_age(console: Console) -> None:
    console.json("kv", "put", "fresh", "one")
    assert "lag_s" not in console.json("kv", "get", "fresh")
    assert "lag_s" not in console.json("kv", "range", "fresh")


def test_compare_and_swap(console: Console) -> None:
    swap = ("kv", "cas", "swapped", "v1", "--expect-absent")
    assert console.json(*swap)["succeeded"] is True
    assert console.json(*swap, code=1)["succeeded"] is False


def test_append(console: Console) -> None:
    first = console.json("kv", "append", "appended", "one")
    assert console.json("kv", "append", "appended", ", two")["revision"] > first["revision"]
    assert console.run("kv", "get", "appended").stdout == b"one, two"


@pytest.mark.parametrize(
    ("key", "expected", "says"),
    [
        ("cas/absent", ("--expect", "v0"), "is absent or has another value"),
        ("cas/there", ("--expect", "v0"), "is absent or has another value"),
        ("cas/there", ("--expect-absent",), "already exists"),
    ],
)
def test_a_swap_that_fails_says_what_may_be_the_reason(
    console: Console, key: str, expected: tuple[str, ...], says: str
) -> None:
    console.json("kv", "put", "cas/there", "v1")
    swap = ("kv", "cas", key, "v2", *expected)
    done = console.run(*swap)
    assert (done.returncode, done.stderr) == (1, b"")
    assert done.stdout.decode() == f"{key} {says}; nothing was changed\n"
    assert console.json(*swap, code=1) == {"key": key, "succeeded": False}


class Commands:
    """`raycons kv` as a handle."""

    def __init__(self, running: Sandbox) -> None:
        self._running = running

    def _told(self, *arguments: str) -> dict[str, Any]:
        done = self._running.run("kv", *arguments, "--format", "json")
        told: dict[str, Any] = json.loads(done.stdout)  # nothing where it failed
        return told

    def put(self, key: str, value: str) -> int:
        return int(self._told("put", key, value)["revision"])

    def get(self, key: str) -> str | None:
        return self._told("get", key).get("value")

    def compare_and_swap(self, key: str, *, expect: str | None, value: str) -> bool:
        expected = ["--expect-absent"] if expect is None else ["--expect", expect]
        return bool(self._told("cas", key, value, *expected)["succeeded"])

    def delete(self, key: str) -> int:
        return int(self._told("delete", key)["deleted"])


@pytest.mark.long
def test_what_commands_do_at_the_same_time_is_linearizable(
    running: Sandbox, recordings: Recordings
) -> None:
    kv = recordings.wrap(Commands(running))

    def use(name: str) -> None:
        kv.put("shared", name)
        kv.compare_and_swap("shared", expect=kv.get("shared"), value=f"{name} again")
        kv.delete("shared")

    with ThreadPoolExecutor() as pool:
        list(pool.map(use, ("one", "two")))
    assert kv.get("shared") is None


def test_range_and_delete(console: Console) -> None:
    for name in ("r/1", "r/2", "r/3"):
        console.json("kv", "put", name, name)
    listed = console.json("kv", "range", "r/", "--limit", "2")
    assert [one["key"] for one in listed["entries"]] == ["r/1", "r/2"]
    assert (listed["count"], listed["more"]) == (3, True)
    assert console.json("kv", "delete", "r/", "--prefix")["deleted"] == 3
    assert console.json("kv", "range", "r/")["entries"] == []


@pytest.mark.parametrize("text", ["[/a]", "[bold]m[/bold]"])
def test_what_looks_like_markup_is_shown_as_it_is(console: Console, text: str) -> None:
    put = console.run("kv", "put", text, text)
    assert (put.returncode, put.stdout.startswith(text.encode())) == (0, True), put.stderr.decode()
    assert console.run("kv", "get", text).stdout == text.encode()
    listed = console.run("kv", "range", text)
    assert (listed.returncode, listed.stdout.decode().count(text)) == (0, 2)
    swapped = console.run("kv", "cas", text, "other", "--expect", text)
    assert (swapped.returncode, swapped.stdout.startswith(text.encode())) == (0, True)
    assert console.json("kv", "delete", text)["deleted"] == 1


def test_a_command_runs_while_its_lock_is_held(running: Sandbox, console: Console) -> None:
    shout = 'echo "$RAYCONS_TOKEN"; raycons locks --format json; exit 7'
    done = running.run("lock", "reindex", "--", "sh", "-c", shout)
    token, listed = done.stdout.splitlines()
    [holder] = json.loads(listed)
    assert done.returncode == 7
    assert (holder["kind"], holder["name"], holder["token"]) == ("lock", "reindex", int(token))
    assert console.json("locks") == []


def test_a_command_ends_when_the_process_with_its_lock_is_killed(
    running: Sandbox, console: Console
) -> None:
    first = running.begin(
        "elect", "boss", "--", "sh", "-c", "echo elected; exec sleep 600", stdout=PIPE
    )
    assert first.stdout is not None
    assert first.stdout.readline() == b"elected\n"
    late = console.run("elect", "boss", "--timeout=0.1", "true")
    assert late.returncode == 1
    assert b"'boss' was not free within 0.1 s" in late.stderr
    first.kill()
    assert console.run("elect", "boss", "--timeout=60", "true").returncode == 0
    first.communicate(timeout=TIMEOUT_S)  # its output is closed: the command has ended, too


def test_a_lock_that_is_lost_ends_its_command(console: Console) -> None:
    done = console.run("lock", "short", "--at-most=0.2", "--", "sleep", "600")
    assert done.returncode == 1
    assert b"'short' was lost, so the command was stopped" in done.stderr


@pytest.mark.skipif(sys.platform != "linux", reason="processes are found in /proc")
def test_a_lock_that_is_lost_ends_what_a_shell_started(running: Sandbox) -> None:
    shell = ("sh", "-c", "sleep 600; echo went on")
    # Returns only after all processes with its output have ended.
    done = running.run("lock", "short", "--at-most=0.2", "--", *shell, timeout_s=30)
    assert (done.returncode, done.stdout) == (1, b"")


def test_a_watch_prints_a_line_a_change(console: Console) -> None:
    after = console.json("kv", "put", "watched/1", "a")["revision"] - 1
    console.run("kv", "delete", "watched/1")
    begun = ("watch", "watched/", f"--after={after}", "--timeout=2")
    lines = console.run(*begun).stdout.decode().splitlines()
    assert lines == [f"{after + 1}  watched/1 = a", f"{after + 2}  watched/1 deleted"]
    told = [json.loads(line) for line in console.run(*begun, "--format=json").stdout.splitlines()]
    assert told == [
        {"key": "watched/1", "revision": after + 1, "last": True, "value": "a"},
        {"key": "watched/1", "revision": after + 2, "last": True, "deleted": True},
    ]


def test_members_come_lead_and_go(console: Console) -> None:
    added = console.json("members", "add")
    new = added["added"]
    assert added["voters"] == [1, 2, 3, new]
    assert console.json("members", "transfer", str(new))["leader"] == new
    assert console.json("members", "transfer", "1") == {
        "voters": [1, 2, 3, new],
        "leader": 1,
        "added": None,
        "removed": None,
    }
    removed = console.json("members", "remove", str(new))
    assert (removed["removed"], removed["voters"]) == (new, [1, 2, 3])


def test_leadership_moves_where_it_is_sent(console: Console) -> None:
    status = console.json("status")
    target = next(id for id in status["voters"] if id != status["leader"])
    assert console.json("members", "transfer", str(target))["leader"] == target


def test_a_member_that_does_not_exist_is_named(console: Console) -> None:
    done = console.run("members", "remove", "99")
    assert done.returncode == 1
    assert b"no member 99" in done.stderr
    assert done.stderr.count(b"\n") == 1


def test_an_unknown_cluster_is_named(console: Console) -> None:
    done = console.run("status", "--name", "elsewhere")
    assert done.returncode == 1
    assert b"'elsewhere'" in done.stderr
    assert b"'default'" in done.stderr  # the one that does run
    assert b"`raycons up --name elsewhere`" in done.stderr


def test_down_of_an_unknown_cluster_leaves_the_ray_of_the_others(
    running: Sandbox, console: Console
) -> None:
    done = running.run("down", "--name", "elsewhere")
    assert done.returncode == 1
    assert b"'elsewhere'" in done.stderr
    assert console.json("status")["name"] == "default"


def test_the_table_names_every_replica(console: Console) -> None:
    shown = console.run("status").stdout.decode()
    assert "leader" in shown
    assert shown.count("serving") == 3


def test_watching_draws_anew_until_it_is_interrupted(running: Sandbox) -> None:
    ours, terminal = pty.openpty()
    watching = running.begin("status", "--watch", stdout=terminal)
    os.close(terminal)
    drawn = b""
    with os.fdopen(ours, "rb", buffering=0) as screen:
        while drawn.count(b": leader replica ") < 4:  # one may be the last, on the way out
            drawn += screen.read(1 << 16)
        watching.send_signal(signal.SIGINT)
        _, said = watching.communicate(timeout=TIMEOUT_S)
        with contextlib.suppress(OSError):  # the terminal's end, once all is read
            while True:
                drawn += screen.read(1 << 16)
    assert watching.returncode == 130
    assert without_route_warning(said).strip() == b"raycons: interrupted"
    assert drawn.rstrip().endswith(b"\x1b[?25h")  # the cursor is shown again


def test_watching_as_json_gives_a_line_each_time(running: Sandbox) -> None:
    watching = running.begin("status", "--watch", "--format", "json", stdout=subprocess.PIPE)
    assert watching.stdout is not None
    for _ in range(3):
        assert json.loads(watching.stdout.readline())["voters"] == [1, 2, 3]
    watching.send_signal(signal.SIGINT)
    rest, said = watching.communicate(timeout=TIMEOUT_S)
    assert watching.returncode == 130
    assert without_route_warning(said).strip() == b"raycons: interrupted"
    assert all(json.loads(line) for line in rest.splitlines())


def test_a_bench_on_the_running_cluster_gives_the_promised_figures(running: Sandbox) -> None:
    report = running.json("bench", "write", "--name", "default", "--clients", "4", "--seconds", "1")
    assert report["operations_per_second"] > 0
    assert 0 < report["p50_ms"] <= report["p99_ms"]
    assert (report["clients"], report["replicas"]) == (4, 3)
    assert (report["storage"], report["transport"]) == ("memory", "tcp")


def test_the_bench_of_locks_compares_them_with_writes(console: Console) -> None:
    asked = ("--name", "default", "--seconds", "0.3", "--rounds", "2", "--kills", "0")
    report = console.json("bench", "lock", *asked)
    assert (report["clients"], report["rounds"], report["replicas"]) == (1, 2, 3)
    assert 0 < report["lock_p50_ms"]["median"] <= report["lock_p99_ms"]["median"]
    assert report["p50_ratio"]["min"] > 0
    assert report["handover_ms"] is None


def test_the_bench_of_watches_collects_figures_from_every_process(console: Console) -> None:
    asked = ("--name", "default", "--watchers", "5", "--processes", "2")
    report = console.json("bench", "watch", *asked, "--rounds", "2", "--changes", "3")
    assert (report["watchers"], report["processes"], report["changes"]) == (5, 2, 3)
    assert 0 < report["p50_ms"]["median"] <= report["p99_ms"]["median"]


@pytest.mark.long
def test_the_bench_of_actors_compares_a_durable_one_with_a_plain_one(console: Console) -> None:
    report = console.json("bench", "actor", "--name", "default", "--calls", "20", "--rounds", "1")
    assert report["latency_ratio"]["median"] > 0
    assert report["durable_restart_ms"]["median"] > 0


def test_the_bench_of_large_requests_leaves_the_keys_of_others(console: Console) -> None:
    few = ("bench", "large", "--name", "default", "--keys", "1200", "--puts", "1100")
    console.json("kv", "put", "t/mine", "1")
    assert b"keys under 't/'" in console.run(*few).stderr
    console.json("kv", "delete", "t/mine")
    report = console.json(*few)
    assert len(report) == 5
    assert all(0 < each["p50_ms"] <= each["max_ms"] for each in report)


@pytest.mark.parametrize("size", [0, pytest.param(1536, marks=pytest.mark.long)])
def test_the_bench_of_maps_compares_them_with_plain_tasks(console: Console, size: int) -> None:
    options = "--name", "default", "--units", "50", "--rounds", "1", f"--result-bytes={size}"
    report = console.json("bench", "map", *options)
    assert report["result_bytes"] == size
    assert report["ratio"]["median"] > 0
    assert report["read_back_s"]["median"] > 0
    assert console.json("job") == []


@pytest.mark.long
@pytest.mark.parametrize(("job", "units"), [("waits", "400"), ("stages", "10"), ("hang", "1")])
def test_the_bench_of_maps_compares_a_job_with_its_peer(
    console: Console, job: str, units: str
) -> None:
    options = "--name", "default", "--job", job, "--units", units, "--rounds", "1"
    ours, peer = console.json("bench", "map", *options)["contenders"]
    assert (ours["name"], ours["whole_ratio"]["median"]) == ("cluster.map", 1)
    assert 0 < peer["working_s"]["median"] <= peer["whole_s"]["median"]
    assert console.json("job") == []


def test_a_batch_is_shown_retried_cancelled_and_deleted(running: Sandbox, console: Console) -> None:
    program = "import raycons; raycons.connect('default').map('ints', int, ['1', '\\x1b[2J', '3'])"
    subprocess.run(
        [sys.executable, "-c", program], env=running.environment, timeout=TIMEOUT_S, check=True
    )
    shown = console.json("job", "ints", "--watch", code=1)
    assert [shown[name] for name in ("state", "done", "failed", "total")] == ["finished", 2, 1, 3]
    assert console.json("job") == [shown] == [console.json("job", "ints")]
    (failure,) = console.json("job", "ints", "--failed")
    assert (failure["number"], failure["input"]) == (1, r"'\x1b[2J'")
    assert failure["error"].startswith("ValueError: invalid literal")
    assert b"Traceback" in console.run("job", "ints", "--failed").stdout
    assert console.json("job", "ints", "--running") == []
    assert console.json("job", "ints", "--retry") == {"name": "ints", "retried": 1}
    assert console.json("job", "ints", "--cancel") == {"name": "ints", "cancelled": True}
    for wrong in (("--watch",), ("ints", "--retry", "--delete")):
        assert console.run("job", *wrong).returncode == 2
    assert console.json("job", "ints", "--delete") == {"name": "ints", "deleted": True}
    assert b"there is no job 'ints'" in console.run("job", "ints").stderr


def test_the_bench_of_queues_counts_each_item(console: Console) -> None:
    few = ("--name", "default", "--workers", "2", "--items", "50", "--batch", "4", "--rounds", "1")
    report = console.json("bench", "queue", *few)
    assert report["items_per_second"]["median"] > 0


@pytest.mark.long
def test_the_bench_of_limiters_finds_no_window_above_the_limit(console: Console) -> None:
    few = ("--name", "default", "--processes", "2", "--limit", "100", "--seconds", "3")
    report = console.json("bench", "limiter", *few, "--rounds", "1")
    assert 0 < report["most_in_a_window"] <= 100
    assert 0 < report["permits_per_second"]["median"] <= 101


@pytest.mark.parametrize(
    "kind",
    ["waiters", *(pytest.param(kind, marks=pytest.mark.long) for kind in ("leases", "watches"))],
)
def test_the_bench_of_crowds_compares_writes_with_and_without(console: Console, kind: str) -> None:
    asked = ("--name", "default", "--members", "20", "--processes", "2", "--clients", "4")
    report = console.json("bench", "crowd", kind, *asked, "--seconds", "0.2", "--rounds", "1")
    assert (report["crowd"], report["members"], report["processes"]) == (kind, 20, 2)
    assert report["throughput_ratio"]["median"] > 0


def test_down_ends_the_ray_that_up_started(running: Sandbox, console: Console) -> None:
    """The last test of this module: nothing runs after it."""
    console.close()
    record = json.loads((running.root / "data" / "local-ray.json").read_bytes())
    assert running.json("down") == {"name": "default", "destroyed": False, "ray_stopped": True}
    assert not (running.root / "data" / "local-ray.json").exists()
    assert start_time(record["pid"]) is None
    done = running.run("status")
    assert done.returncode == 1
    assert b"`raycons up`" in done.stderr
