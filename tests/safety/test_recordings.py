"""The histories that tests record are checked, and a stale read fails its test.

Every test with clients must record what they do, or be listed here with the reason why not.
"""

import ast
import asyncio
import re
from pathlib import Path

import pytest

from raycons.features.kv.handle import AsyncKv
from tests.recording import Recordings

from .local_cluster import LocalCluster, local_cluster, run_async


class Careless:
    """A handle that takes for linearizable what one member holds."""

    def __init__(self, kv: AsyncKv[bytes]) -> None:
        self._kv = kv

    async def get(self, key: str) -> bytes | None:
        return await self._kv.get(key, level="stale")


async def only_one_without_the_news(members: LocalCluster, recordings: Recordings) -> list[int]:
    """Two of three members go on without the third; then it is the only one. Gives the others."""
    await members.bootstrap()
    kv = recordings.wrap(AsyncKv(members.client()))
    await kv.put("x", b"old")
    apart = next(id for id in members.members if id != members.leader())
    await members.stop(apart)
    await kv.put("x", b"new")
    others = list(members.members)
    for other in others:
        await members.stop(other)
    await members.reopen(apart)
    return others


@pytest.mark.slow
def test_a_stale_read_of_a_member_that_was_cut_off_fails_the_test(tmp_path: Path) -> None:
    recordings = Recordings(tmp_path)

    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            await only_one_without_the_news(members, recordings)
            await recordings.wrap(Careless(AsyncKv(members.client()))).get("x")

    run_async(story)
    with pytest.raises(pytest.fail.Exception) as failed:
        recordings.assert_linearizable()
    told = str(failed.value)
    assert told.startswith(f"not linearizable: {tmp_path / 'history-cluster.jsonl'}")
    assert '0: put "new"    then "new"' in told
    assert "<- impossible" in told


@pytest.mark.slow
def test_a_linearizable_read_waits_for_the_others(tmp_path: Path, recordings: Recordings) -> None:
    async def story() -> None:
        async with local_cluster(tmp_path) as members:
            others = await only_one_without_the_news(members, recordings)
            read = asyncio.create_task(recordings.wrap(AsyncKv(members.client())).get("x"))
            await asyncio.sleep(0.1)
            assert not read.done()
            for other in others:
                await members.reopen(other)
            assert await read == b"new"

    run_async(story)


def test_a_history_without_operations_fails_the_test(tmp_path: Path) -> None:
    recordings = Recordings(tmp_path)
    recordings.wrap({})
    with pytest.raises(pytest.fail.Exception, match="nothing was recorded"):
        recordings.assert_linearizable()


def test_what_cannot_be_decided_fails_the_test(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.recording.CHECK_S", 0.0)
    recordings = Recordings(tmp_path)
    call = recordings.recorder("cluster").begin("put", "x", b"1")
    recordings.recorder("cluster").done(call, None)
    with pytest.raises(pytest.fail.Exception, match="undecided"):
        recordings.assert_linearizable()


# --- no test forgets it ---------------------------------------------------------------------------

TESTS = Path(__file__).parents[1]
HANDLE = re.compile(r"(?:[\w)\]]\.kv|\bAsyncKv(?:\[\w+\])?)\(")
ALLOWED = re.compile(
    r"""
    wrap\(.*?(?:\.kv|AsyncKv(?:\[\w+\])?)\(    # into a recorder
    | \.kv\(\)\.(?:range|scan)\(              # reads of several keys, which no history holds
    | \.kv\(\)\._client\b                     # a look inside
    | \bAsyncKv\([\w.()]*\)\.put\(             # one write, without Ray, to see that it is served
    """,
    re.VERBOSE,
)

# Who gets a handle that does not record, and why.
UNRECORDED = {
    "runtime/client": "one machine that plays the members",
    "features/archive": "the same, or clusters that lose their last writes with all their disks",
    "lab/bench/test_demo_run.py::Handle": "the same",
    "features/jobs/maps": "the same",
    "features/rate_limits/test_handles.py": "the same",
    "features/kv": "the same",
    "features/locks/test_coroutines.py": "the same",
    "features/locks/test_shared_objects.py": "the same",
    "features/once/test_steps.py::test_a_large_result_that_is_stored_again_stays_readable": (
        "the same"
    ),
    "features/jobs/map_batches/test_jobs.py": "the same",
    "runtime/serialization": "the same",
    "features/queues/test_work_queues.py": "the same",
    "features/api/test_deadlines.py": "the same",
    "features/api/test_dropped_handles.py": "the same",
    "cli/test_commands.py::test_a_program_joins_without_any_setting": "a program of a user's own",
    "cli/test_ray_jobs.py::test_a_job_of_a_users_own_gets_raycons": "a program of a user's own",
    "runtime/cluster/test_autoscaler.py::FIXED": "a program of a user's own",
    "features/api/test_green_threads.py::WORKERS": "a program of a user's own",
    "runtime/cluster/test_ipv6.py::PROGRAM": "a program of a user's own",
    "runtime/cluster/test_ray_client.py::test_waiting_calls_raise_once_ray_client_gives_up": (
        "a watch that never gets a change"
    ),
    "cli/test_killed_programs.py::PROGRAM": "a program of a user's own",
    "features/api/test_pytest_plugin.py": "programs of a user's own",
    "runtime/system/test_macos.py::FORKS": "a program of a user's own",
    "dashboard/on_ray/test_views.py::test_keys_come_in_pages_without_those_of_raycons": (
        "the page reads ranges, which no history holds"
    ),
    "test_promises.py": "programs of a user's own",
    "test_upgrade.py": "programs of a user's own",
    "features/api/test_frameworks.py": "programs of a user's own",
    "features/api/test_processes.py": "programs of a user's own",
    "runtime/cluster/test_two_programs.py::PROGRAM": "a program of a user's own",
    "features/backups/on_ray/test_backup.py": "a restored key has a history that no recorder saw",
    "features/backups/on_ray/test_survivor.py": "the same",
    "features/backups/crashed_member.py": "the same",
    "features/locks/on_ray/test_locks.py": "leases end keys, which no history holds",
    "features/queues/on_ray/test_queues.py::test_an_item_that_is_taken_away_guards_its_writes": (
        "writes depend on a lease, which no history holds"
    ),
    "features/transactions/test_transaction.py": (
        "transactions over several stores, which no history holds"
    ),
    "features/etcd/test_services.py": "clients of etcd write the same key, which no recorder sees",
    "features/etcd/on_ray/test_gateways.py": "the same",
    "safety/test_power_loss.py": "its history would be lost with the power",
    "safety/test_full_disk.py": "it deletes and compacts, which no history holds",
    "lab/bench/test_loads.py::test_a_scan_is_one_question_for_the_records_that_were_drawn": (
        "it reads several keys at once, which no history holds"
    ),
    "lab/calibration/test_collector.py": "it counts the garbage of the bare handles",
    "lab/calibration/test_commands.py": "its cluster is a model",
    "safety/test_failed_sync.py": "its process ends, and a recorder's last operations with it",
    "runtime/member/test_snapshot_room.py": "its history would be as large as its stores",
    "safety/test_memory.py": "its history would be as large as its stores",
    "cli/test_verify.py": "the same",
    "safety/test_million_keys.py": "its history would be as large as its stores",
    "selftest/chaos/test_run.py::test_each_proof_fails_where_its_claim_is_not_true": (
        "behind the recorder"
    ),
    "selftest/chaos/test_registers.py::"
    "test_all_proofs_hold_of_registers_and_each_fails_where_its_claim_is_not_true": (
        "behind the recorder"
    ),
    "cli/test_demo.py::LOSES_A_WRITE": "behind the recorder",
    "runtime/cluster/test_lifecycle.py::test_a_new_cluster_serves_the_whole_interface": (
        "a transaction"
    ),
    "runtime/cluster/test_lifecycle.py::test_tasks_and_actors_connect_by_name": (
        "recorded by who calls"
    ),
    "features/api/test_misuse.py::test_values_up_to_the_bound_that_the_cluster_was_started_with": (
        "a transaction"
    ),
    "compatibility/pickles.py::handles_of": "its handles are only pickled",
    "runtime/cluster/test_fallback.py::test_a_lock_survives_the_return_to_sockets": (
        "it checks a lock"
    ),
    "deploy/test_resuming.py": "a program on another host, which checks its own data",
    "runtime/ray_internals": "programs that check how raycons uses Ray",
    "compatibility/test_large_registers.py": "one client, which checks each of its large values",
    "compatibility/frozen.py": "one client, which checks each value that an earlier release stored",
    "features/api/test_autostart.py::test_programs_are_tried_until_they_start_or_are_deleted": (
        "its cluster is a stand-in in the same process"
    ),
    "features/api/test_passing.py": "its handles are passed on, to processes without a recorder",
    "runtime/cluster/test_registers.py::"
    "test_what_registers_cannot_do_is_refused_and_members_come_and_go": "all it asks is refused",
    "features/state_machine/test_determinism_on_ray.py": "calls of a class, and a single write",
    "features/state_machine/test_upgrades_on_ray.py": "programs of a user's own",
    "features/state_machine/stress": "it has its own oracle, and writes a key only to probe a disk",
    "features/durable_actors/on_ray/test_edits.py": "it deletes a record, to imitate an old actor",
    "features/once/test_steps.py::test_a_step_compares_no_objects_and_nothing_of_an_old_record": (
        "it shortens a record, to imitate an old one"
    ),
    "dashboard/on_ray/test_views.py": "single writes, which the pages must show",
    "runtime/cluster/test_nodes.py::test_everything_is_killed_and_ray_starts_anew": (
        "its process is killed, and writes its history by itself"
    ),
}


def unrecorded(place: str, text: str) -> list[str]:
    """Where a handle is made that does not record, in a script within a text, too: `file::name`."""
    lines = [ALLOWED.sub("", line) for line in text.splitlines()]
    return [
        f"{place}::{_name(statement)}"
        for statement in ast.parse(text).body
        if any(map(HANDLE.search, lines[statement.lineno - 1 : statement.end_lineno]))
    ]


def _name(statement: ast.stmt) -> str:
    if isinstance(statement, ast.Assign):
        return ast.unparse(statement.targets[0])
    return getattr(statement, "name", "")


def excuse(found: str) -> str | None:
    """The one of the list that it falls under."""
    place = found.partition("::")[0]
    folders = map(str, Path(place).parents)
    return next((each for each in (found, place, *folders) if each in UNRECORDED), None)


@pytest.mark.slow
def test_every_handle_to_a_cluster_records() -> None:
    found = [
        one
        for path in sorted(TESTS.rglob("*.py"))
        if path != Path(__file__)
        for one in unrecorded(path.relative_to(TESTS).as_posix(), path.read_text())
    ]
    excuses = {one: excuse(one) for one in found}
    forgotten = sorted(one for one, given in excuses.items() if given is None)
    assert not forgotten, "use recordings.wrap(...), or say above why not"
    assert set(excuses.values()) == UNRECORDED.keys()


def test_a_handle_that_does_not_record_is_found() -> None:
    text = """
def test_something(cluster_factory, recordings):
    recordings.wrap(cluster_factory.start().kv()).put("a", b"1")
    assert not cluster.kv().range(prefix="b")
    {}

SCRIPT = "kv = recordings.wrap(cluster.kv())"
"""
    for line, forgets in (
        ("kv = cluster.kv()", True),
        ("kv = raycons.connect(name).kv()", True),
        ("await AsyncKv(client).get(1)", True),
        ("one, other = recordings.wrap(cluster.kv()), cluster.kv()", True),
        ("kv = recordings.wrap(AsyncKv[int](client))", False),
    ):
        expected = ["x.py::test_something"] if forgets else []
        assert unrecorded("x.py", text.format(line)) == expected
