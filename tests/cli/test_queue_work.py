"""The commands of `raycons queue` and `raycons lock`, on a cluster in this process."""

import json
import os
import pickle
import signal
import subprocess
import sys
import threading
import time
from contextlib import nullcontext
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raycons.cli import locks, queue
from raycons.cli.output import Terminal
from raycons.cli.queue_work import MAX_SAMPLED, RESULT_BYTES, as_bytes, run_worker
from raycons.errors import BadArgument
from raycons.features.locks.claimants import Claimant
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.state_machines.kv.queues import schedules
from raycons.runtime.system import processes
from raycons.runtime.system.processes import bound
from tests.features.queues.test_workers import Program, _without_a_handler, program  # noqa: F401
from tests.waiting import eventually

# ruff: noqa: F811 - fixtures


def run(program: Program, script: str, codec: str = "cloudpickle", timeout: Any = 0) -> int:
    return run_worker(program.queue("bytes", attempts=1), codec, ["sh", "-c", script], timeout)


@pytest.mark.usefixtures("processes")
def test_a_wrong_codec_leaves_all_items_and_a_bad_item_fails_alone(program: Program) -> None:
    program.queue("bytes").put(b"no pickle")
    program.queue().put_all(range(2))
    with pytest.raises(BadArgument, match=r"no item of queue 'jobs' is readable.*--codec"):
        run(program, "true", "json")
    assert program.left() == [("free", 0)] * 3
    assert run(program, "true") == 0
    assert program.left() == [("aside", 1)]


@pytest.mark.usefixtures("processes")
def test_items_that_have_failed_say_nothing_about_the_codec(program: Program) -> None:
    raw = program.queue("bytes", attempts=1)
    raw.put_all([b"no pickle"] * MAX_SAMPLED)
    raw.take_many(MAX_SAMPLED).give_back()
    raw.put(b"no pickle")
    ticket = program.queue().put(1)
    assert run(program, "true") == 0
    assert ticket.state() == "done"


@pytest.mark.usefixtures("processes")
def test_sigterm_lets_the_command_finish_its_item(program: Program) -> None:
    ticket, _ = program.queue().put(1), program.queue().put(2)
    assert run(program, "kill $PPID; sleep 0.2; echo finished", timeout=None) == 0
    assert (ticket.result(timeout=0), program.left()) == ("finished\n", [("free", 0)])


def test_sigterm_ends_the_wait_for_an_item(program: Program) -> None:
    program.terminate_when_idle()
    assert run(program, "true", timeout=None) == 0


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    ("script", "code"),
    [
        ("while kill $PPID; do sleep 0.2; done", 128 + signal.SIGTERM),
        ("kill $PPID $$", 0),  # as systemd does
        ("kill -INT $PPID; exit 130", 128 + signal.SIGINT),
    ],
)
@pytest.mark.parametrize(("attempts", "left"), [(2, ("free", 0)), (1, ("aside", 1))])
def test_a_command_that_is_ended_with_its_worker_costs_no_attempt_unless_it_must_not_run_twice(
    program: Program, script: str, code: int, attempts: int, left: tuple[str, int]
) -> None:
    program.queue().put(1)
    queue = program.queue("bytes", attempts=attempts)
    assert run_worker(queue, "cloudpickle", ["sh", "-c", script], None) == code
    assert program.left() == [left]


@pytest.mark.usefixtures("processes")
def test_a_signal_for_each_process_of_a_service_counts_once(
    program: Program, tmp_path: Path
) -> None:
    file = tmp_path / "reaper"

    def stop_service() -> None:
        eventually(lambda: file.exists() and file.read_text(), what="the command runs")
        for pid in (os.getpid(), int(file.read_text())):
            os.kill(pid, signal.SIGTERM)
            time.sleep(0.2)  # or the two signals merge
        file.unlink()

    ticket = program.queue().put(1)
    threading.Thread(target=stop_service).start()
    assert run(program, f"echo $PPID >{file}; while [ -e {file} ]; do sleep 0.1; done") == 0
    assert ticket.state() == "done"


@pytest.mark.usefixtures("processes")
def test_an_item_is_finished_after_the_last_process_of_its_command(program: Program) -> None:
    ticket = program.queue().put(1)
    assert run(program, "(env -i sleep 600 >/dev/null 2>&1 & echo $!)") == 0
    assert processes.has_ended(int(ticket.result()))


@pytest.mark.usefixtures("processes")
def test_a_service_outlives_the_command_that_has_started_it(program: Program) -> None:
    ticket = program.queue().put(1)
    assert run(program, "setsid sh -c 'echo $$; exec sleep 600 >/dev/null 2>&1' & sleep 0.1") == 0
    service = int(ticket.result())
    assert not processes.has_ended(service)
    os.kill(service, signal.SIGKILL)


@pytest.mark.usefixtures("processes")
def test_a_long_result_and_a_long_error_begin_with_a_whole_character(program: Program) -> None:
    good, _ = program.queue().put("good"), program.queue().put("bad")
    euros = f"yes € | head -n {RESULT_BYTES} | tr -d '\\n'"
    run(program, f"read v; if [ $v = good ]; then {euros}; else ({euros}; echo) >&2; exit 1; fi")
    assert good.result() == "€" * (RESULT_BYTES // 3)
    assert program.queue().failed()[0].error.startswith("exit code 1: €")


@pytest.mark.usefixtures("processes")
@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, subprocess restores the signals")
@pytest.mark.parametrize("number", [signal.SIGPIPE, signal.SIGXFSZ])
def test_a_command_inherits_no_signal_that_python_ignores(number: int) -> None:
    command = bound(["sh", "-c", f"ulimit -c 0; kill -{number} $$"])
    assert subprocess.run(command, check=False).returncode == -number


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ({"data": b"\xff\x00", b"key": bytearray(b"a")}, {"data": "/wA=", "a2V5": "YQ=="}),
        ([{10, 9}, frozenset({"a", 1}), {(1, 2)}], [[9, 10], ["a", 1], [[1, 2]]]),
    ],
)
def test_bytes_and_sets_become_json(value: Any, expected: Any) -> None:
    assert json.loads(as_bytes(pickle.dumps(value, 5), "cloudpickle")) == expected


def test_a_time_of_msgpack_becomes_json() -> None:
    data = msgspec.msgpack.encode([datetime(2026, 1, 2, tzinfo=UTC)])
    assert as_bytes(data, "msgpack") == b'["2026-01-02T00:00:00Z"]'


def test_a_paused_schedule_is_resumed_once(
    program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    program.queue().every(60, "report")
    machine = program.office.key_value
    for key, record in [*machine._state.scan(Table.CURRENT, b"", b"\xff")]:
        machine._state.put(Table.CURRENT, key, schedules.pause_record(key, record))
    machine._schedule_table.load()
    cluster = SimpleNamespace(queue=lambda name, codec: program.queue(codec))
    monkeypatch.setattr(queue, "connected", lambda name: nullcontext(cluster))
    for code in (0, 1):
        assert queue.command.main(["jobs", "--resume", "60"], standalone_mode=False) == code
    assert [each.paused for each in program.queue().schedules()] == [False]


def test_tables_show_names_in_one_line_and_schedules_as_paused() -> None:
    name, console = "a\nb\tc", Terminal(width=200)
    overview = queue.Overview(
        [queue.QueueLengthJson(name, 1, 0, 0, 0, 0)],
        [queue.ScheduleJson(name, name, 1.0, "UTC", "all", None, paused=True)],
    )
    fields: Any = dict.fromkeys(Claimant._fields, 1) | dict.fromkeys(
        ("name", "host", "program"), name
    )
    with console.capture() as shown:
        console.print(queue._overview_tables(overview))
        console.print(queue._items_table([queue.ItemJson(1, "free", name, 0, "", 0, name)]))
        console.print(locks._table([Claimant(**fields)]))
    assert shown.get().count(r"a\nb\tc") == 8
    assert "paused" in shown.get()


def test_a_queue_is_paused_listed_and_resumed(
    program: Program, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    jobs = program.queue()
    cluster = SimpleNamespace(queue=lambda *_: jobs, queues=lambda: [jobs.length()], schedules=list)
    cluster.queue_stats = lambda *_: SimpleNamespace(queues=[], next=None)
    monkeypatch.setattr(queue, "connected", lambda name: nullcontext(cluster))
    commands = ["jobs", "--pause"], [], ["jobs", "--resume"], ["jobs", "--resume"]
    assert [queue.command.main(each, standalone_mode=False) for each in commands] == [0, 0, 0, 1]
    assert "jobs (paused)" in capsys.readouterr().out
