"""Large snapshots, large results, slow upgrades, and deep recursion."""

import copy
import sys
import tempfile
import tracemalloc
from collections.abc import Callable
from functools import partial
from typing import IO, Any

import pytest

from raycons.config import KIB, MIB
from raycons.errors import BadValueType, ResultGone
from raycons.runtime.objects.code.definition import installation
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.running import large_results
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.state_machines.journal import PIECE_BYTES, RECORD_BYTES
from raycons.runtime.state_machines.kv.objects import Fetched, FetchResult, Status
from tests.util.test_nesting import nested, on_stack

from .group import Group, call_of, encode

pytestmark = pytest.mark.slow


class Store:
    def __init__(self) -> None:
        self.count, self.data = 0, b""

    def add(self) -> int:
        self.count += 1
        return self.count

    def fill(self, size: int) -> None:
        self.data = bytes(size)

    def take(self, size: int) -> bytes:
        return bytes(size)

    def nest(self, levels: int) -> list[Any]:
        result: list[Any] = [Store()]
        for _ in range(levels):
            result = [result]
        return result

    def dive(self) -> int:
        try:
            return self.dive() + 1
        except RecursionError:
            self.count = 0
            return 0

    def measure(self) -> int:
        self.count = self.dive()
        return self.count


def test_a_snapshot_is_stored_in_steps_and_a_crash_between_any_two_loses_nothing() -> None:
    group = Group(Store, members=1)
    group.call("fill", 3 * PIECE_BYTES)
    group.snapshot()
    group.call("fill", 6 * PIECE_BYTES)
    calls = 3 * PIECE_BYTES // RECORD_BYTES
    for _ in range(calls):
        group.call("add")
    (host := Host()).step_bytes = PIECE_BYTES
    group.restart(0, host)
    machine, table = group.machines[0], group.states[0].tables[Table.CURRENT]
    group.snapshot()
    steps, before = 0, dict(table)
    while machine.step():
        steps += 1
        assert sum(len(table[key]) for key in table.keys() - before.keys()) <= 2 * PIECE_BYTES
        assert len(before.keys() - table.keys()) <= 10 + PIECE_BYTES // RECORD_BYTES
        before, crashed = dict(table), Group(None, members=1)
        crashed.states, crashed.log = [copy.deepcopy(group.states[0])], [*group.log]
        crashed.restart(0)
        assert (crashed.call("add"), len(crashed.objects[0].data)) == (calls + 1, 6 * PIECE_BYTES)
        crashed.snapshot()  # it also removes what the interrupted one has left
        assert sum(map(len, crashed.states[0].tables[Table.CURRENT].values())) < 7 * PIECE_BYTES
    assert steps >= 8


class DiskHost(Host):
    def __init__(self) -> None:
        super().__init__()
        self.files: list[IO[bytes]] = []
        self.seconds = 0.0

    def now(self) -> float:
        return self.seconds

    def overflow_file(self, size_bytes: int) -> IO[bytes]:
        self.files.append(tempfile.TemporaryFile(buffering=0))  # noqa: SIM115
        return self.files[-1]


def test_results_wait_for_their_callers_on_every_member(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(large_results, "KEPT_BYTES", MIB)
    monkeypatch.setattr(large_results, "REPORTED_BYTES", MIB)
    group, hosts = Group(Store), [DiskHost(), DiskHost()]
    for member, host in enumerate(hosts):
        group.restart(member, host)
    ids = [each.id for each in group.commit(*[call_of("take", 100 * KIB)] * 100)]
    assert group.ask(FetchResult(ids[0]), member=1).status is Status.RETURNED
    assert all(len(group.ask(FetchResult(id)).value) > 100 * KIB for id in ids[:-1])
    assert group.machines[0].follower_operation(0) == Fetched(tuple(ids[:-1]))
    group.idle()
    for machine, host in zip(group.machines, hosts, strict=True):
        host.seconds += 60
        machine.step()
        assert host.files
        assert all(file.closed for file in host.files)


def test_an_answer_that_is_only_prepared_does_not_give_up_a_result(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(large_results, "KEPT_BYTES", 4 * MIB)
    (group := Group(Store, members=1)).restart(0, DiskHost())
    fetch = FetchResult(group.commit(call_of("take", 3 * MIB))[0].id)
    group.machines[0].query_early(encode([fetch]))
    group.commit(call_of("take", 3 * MIB))
    assert group.ask(fetch).status is Status.RETURNED


def test_fetched_results_go_to_no_file_and_abandoned_ones_expire(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(large_results, "KEPT_BYTES", 10 * MIB)
    monkeypatch.setattr(large_results, "REPORTED_BYTES", MIB)
    group = Group(Store)
    group.restart(1, follower := DiskHost())
    for _ in range(6):
        group.ask(FetchResult(group.commit(call_of("take", 3 * MIB))[0].id))
        group.idle(2)
    assert not follower.files
    group.commit(*[call_of("take", 3 * MIB)] * 6)
    follower.seconds += large_results.KEPT_S + 1
    group.machines[1].step()
    assert [file.closed for file in follower.files] == [True]


@pytest.mark.parametrize("is_replay", [False, True])
def test_the_limit_on_results_holds_within_an_entry(
    monkeypatch: pytest.MonkeyPatch, is_replay: bool
) -> None:
    monkeypatch.setattr(large_results, "KEPT_BYTES", MIB)
    group = Group(Store, members=1)
    tracemalloc.start()
    group.commit(*[call_of("take", 500 * KIB)] * 40)
    if is_replay:
        tracemalloc.reset_peak()
        group.restart(0)
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < 7 * MIB


def test_a_snapshot_needs_room_and_only_one_that_frees_space_gets_the_spare_room() -> None:
    def is_stored(size_bytes: int) -> bool:
        before = machine.snapshots.count
        group.call("fill", size_bytes)
        group.snapshot()
        assert ("no room" in machine.status()["snapshot_problem"]) == (
            machine.snapshots.count == before
        )
        return machine.snapshots.count > before

    group, host = Group(Store, members=1), Host()
    group.restart(0, host)
    machine = group.machines[0]
    assert is_stored(4500 * KIB)
    host.room_bytes, host.freeing_room_bytes = 0, 1500 * KIB
    assert [*map(is_stored, (4500 * KIB, 2000 * KIB, 1100 * KIB, 1100 * KIB))] == [0, 0, 1, 0]
    host.room_bytes = 2 * MIB
    group.idle(16)  # without a call
    assert (machine.snapshots.count, machine.status()["snapshot_problem"]) == (3, "")


def test_a_slow_upgrade_leaves_the_loop_free_and_its_caller_fetches_the_outcome() -> None:
    class SlowHost(Host):
        def start(self, work: Callable[[], None]) -> None:
            self.work = work

    group = Group(Store, members=1)
    group.restart(0, host := SlowHost())
    host.work()
    group.call("add")
    [outcome] = group.commit(installation(Store, 1, 7))
    assert outcome.status is Status.DEFERRED
    assert group.ask(FetchResult(outcome.id)).status is Status.BUSY
    assert not group.machines[0].is_ready(4)
    host.work()
    assert group.machines[0].is_ready(4)
    assert group.ask(FetchResult(outcome.id)).status is Status.RETURNED
    assert (group.call("add"), group.machines[0].status()["version"]) == (2, 1)


def test_recursion_ends_at_the_same_depth_in_a_call_and_in_its_replay() -> None:
    def deeper(frames: int, function: Callable[[], Any]) -> Any:
        return deeper(frames - 1, function) if frames else function()

    group, limit = Group(Store, members=1), sys.getrecursionlimit()
    depth = deeper(40, lambda: group.call("measure"))
    group.restart(0)
    assert group.objects[0].count == depth > limit - 10
    assert sys.getrecursionlimit() == limit


@pytest.mark.parametrize("size_kib", [256, 8192])
def test_a_deep_result_has_the_same_outcome_on_any_stack(size_kib: int) -> None:
    group = Group(Store, members=1)
    assert on_stack(size_kib, partial(group.call, "nest", 5000))
    with pytest.raises(ResultGone, match="result is nested too deeply"):
        on_stack(size_kib, partial(group.call, "nest", 200_000))


def test_an_argument_that_is_too_deep_is_refused_at_once() -> None:
    with pytest.raises(BadValueType, match=r"argument (\[0\]){20} of take cannot be pickled"):
        on_stack(1024, partial(call_of, "take", nested(20_000)))
