"""A member stops before a call that has killed it, and a dropped call stays dropped."""

from pathlib import Path

import msgspec

from raycons.runtime.objects.process.deaths import FILE
from raycons.runtime.objects.process.host import RUNNING, Host, StoppedCall
from raycons.runtime.objects.process.process_host import ProcessHost
from raycons.runtime.state_machines.kv.decoding import MAX_PER_STEP
from raycons.runtime.state_machines.kv.objects import Checkpoint, Skip, Status

from .group import Group, call_of
from .test_machine import Bank

KILLED = "it killed the member's process"


def die_in(directory: Path, id: int) -> ProcessHost:
    """Returns the host of the next process."""
    host = ProcessHost(directory)
    host.note_method("crash")
    host.progress[RUNNING] = id
    return ProcessHost(directory)


def stopping_at(*ids: int) -> Host:
    host = Host()
    host.stops = {id: StoppedCall(id, "deposit", "") for id in ids}
    return host


def test_deaths_are_counted_for_each_call(tmp_path: Path) -> None:
    assert [die_in(tmp_path, id).stopped for id in (5, 6, -1, -1)] == [None] * 4
    assert die_in(tmp_path, 6).stopped == StoppedCall(6, "crash", KILLED)
    host = die_in(tmp_path, 5)
    assert (sorted(host.stops), host.stopped) == ([5, 6], StoppedCall(5, "crash", KILLED))


def test_a_clean_stop_forgives_a_call_but_the_member_still_looks_ahead(tmp_path: Path) -> None:
    die_in(tmp_path, 6)
    die_in(tmp_path, 6).close()
    host = ProcessHost(tmp_path)
    assert (host.stopped, [*host.stops]) == (None, [6])
    host.resume(6)
    assert not ProcessHost(tmp_path).stops
    assert not die_in(tmp_path, 6).stops


def test_a_later_process_does_not_ask_for_a_dropped_call_again(tmp_path: Path) -> None:
    group, id = Group(Bank, members=1), 2 * MAX_PER_STEP
    group.call("deposit", "ann", 50)
    die_in(tmp_path, id)
    group.restart(0, die_in(tmp_path, id))
    group.machines[0].lifecycle.look_ahead([Skip(id)])
    host = ProcessHost(tmp_path)
    assert (host.stopped, [*host.stops]) == (None, [id])


def test_the_file_of_the_last_release_still_stops_a_member(tmp_path: Path) -> None:
    suspect = {"call": {"id": 6, "method": "crash", "reason": KILLED}, "deaths": 2}
    (tmp_path / FILE).write_bytes((bytes(256) + msgspec.json.encode(suspect)).ljust(4096, b"\0"))
    assert ProcessHost(tmp_path).stopped == StoppedCall(6, "crash", KILLED)
    assert sorted(die_in(tmp_path, 9) and die_in(tmp_path, 9).stops) == [6, 9]


def test_the_file_has_room_for_any_number_of_deadly_calls(tmp_path: Path) -> None:
    host = ProcessHost(tmp_path)
    for id in range(1, 300):
        host.progress[RUNNING] = id
        host.note_fault(ImportError("x" * 1000))
    assert {*range(200, 300)} <= ProcessHost(tmp_path).stops.keys()


def test_dropped_calls_never_run_and_their_neighbors_do() -> None:
    group, first = Group(Bank, members=1), 2 * MAX_PER_STEP + 1
    group.restart(0, stopping_at(first, first + 1))
    machine = group.machines[0]
    assert not machine.lifecycle.look_ahead([Skip(-first), Checkpoint(0, first - 1)])
    assert machine.lifecycle.look_ahead([Checkpoint(0, first)])  # another member has applied it
    machine.lifecycle.look_ahead([Skip(first)])
    assert not machine.is_ready(2)
    assert machine.status()["stopped_at"] == first + 1
    machine.lifecycle.look_ahead([Skip(first + 1)])
    assert machine.is_ready(2)
    outcomes = group.commit(*(call_of("deposit", "ann", amount) for amount in (1, 20, 30, 1)))
    assert [each.status is Status.REFUSED for each in outcomes] == [False, True, True, False]

    group.restart(0)  # as from a backup: the journal has the calls, but not their `Skip`
    assert group.query("balance", "ann") == 2

    group.snapshot()
    group.restart(0, stopping_at(first))  # a later process still finds it in its file
    group.machines[0].lifecycle.look_ahead([])
    assert "stopped_at" not in group.machines[0].status()


def test_a_replay_stops_at_a_call_until_it_is_dropped() -> None:
    group, id = Group(Bank, members=1), 2 * MAX_PER_STEP
    group.call("deposit", "ann", 50)
    group.restart(0, stopping_at(id))
    assert not group.machines[0].is_ready(3)
    group.machines[0].lifecycle.look_ahead([Skip(id)])
    assert group.machines[0].is_ready(3)
    assert group.call("deposit", "ann", 1) == 1
    group.restart(0)
    assert group.query("balance", "ann") == 1
