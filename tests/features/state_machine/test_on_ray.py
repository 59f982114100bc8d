"""A replicated class in real members."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

import raycons
from raycons import aio
from raycons.cli.clusters import status as status_command
from raycons.cli.state_machine import skip_call
from raycons.runtime.cluster.settings import TransportKind
from raycons.runtime.cluster.supervision.membership import CHANGE_S
from raycons.runtime.system import processes
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy
from tests.waiting import eventually

PATIENT = raycons.ClientSettings(timeout_s=120.0)


class Negative(ValueError):
    pass


class Bank:
    def __init__(self) -> None:
        self.balances: dict[str, int] = {}

    def deposit(self, who: str, amount: int = 1) -> int:
        if amount <= 0:
            raise Negative("a deposit is positive")
        self.balances[who] = self.balances.get(who, 0) + amount
        return self.balances[who]

    def stamp(self) -> None:
        self.stamped = os.getpid()

    def first_debtor(self) -> str:
        return next(who for who, balance in self.balances.items() if balance < 0)

    def crash(self) -> None:
        os._exit(1)

    def convert(self, module: str) -> None:
        if not os.path.exists(module):
            raise ModuleNotFoundError(module)
        self.deposit("ann", 1000)

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def blob(self, size: int) -> bytes:
        return bytes(size)

    @raycons.query
    def balance(self, who: str) -> int:
        return self.balances.get(who, 0)

    @raycons.query
    def audit(self, trace: str) -> None:
        with open(trace, "a") as file:
            file.write("run ")
        os._exit(1)


def note_with(cluster: raycons.Cluster, words: str) -> str:
    def look() -> str:
        try:
            return next((note for note in cluster.status().notes if words in note), "")
        except raycons.Unavailable:
            return ""

    return str(eventually(look, what=words))


def copy_of(cluster: raycons.Cluster) -> raycons.ObjectStatus | None:
    """That of the first replica, if it serves."""
    with contextlib.suppress(raycons.Unavailable):
        if (status := cluster.status()).leader:
            return status.replicas[0].state_machine
    return None


def drop_named_call(cluster: raycons.Cluster, method: str) -> None:
    note = note_with(cluster, f"{method}, because it")
    call = note.partition("stopped at call ")[2].partition(",")[0]
    eventually(lambda: run_command(skip_call, cluster, call).exception is None)


def run_command(command: Any, cluster: raycons.Cluster, *arguments: object) -> Any:
    given = [*map(str, arguments), "--name", cluster.name]
    return CliRunner().invoke(command, given, standalone_mode=False)


@pytest.mark.parametrize(
    "settings",
    [
        pytest.param({}, id="raft", marks=pytest.mark.quick),
        pytest.param({"storage": "memory"}, id="memory", marks=pytest.mark.long),
        pytest.param({"protocol": "multipaxos", "transport": "actor"}, id="multipaxos-actor"),
    ],
)
def test_each_call_takes_effect_once_although_the_leader_is_killed(
    cluster_factory: ClusterFactory, settings: dict[str, Any]
) -> None:
    cluster = cluster_factory.start(state_machine=Bank, client=PATIENT, **settings)
    bank = cluster.state_machine()
    with ThreadPoolExecutor(4) as pool:
        results = pool.map(bank.deposit, ["ann"] * 400)
        eventually(lambda: bank.balance("ann") > 20)
        status = cluster.status()
        os.kill(status.replicas[max(status.leader, 1) - 1].pid, signal.SIGKILL)
        assert sorted(results) == [*range(1, 401)]
    assert cluster.state_machine(level="session").balance(who="ann") == 400
    assert cluster.state_machine(max_lag=np.float32(30)).balance("ann") == 400


def test_handles_upgrades_and_the_report_of_a_divergence(cluster_factory: ClusterFactory) -> None:
    import ray

    cluster = cluster_factory.start(state_machine=Bank, client=PATIENT)
    bank = cluster.state_machine()
    with pytest.raises(AttributeError, match="Bank has no method 'balances'"):
        _ = bank.balances
    with pytest.raises(raycons.BadArgument, match="nothing was sent"):
        bank.deposit("x" * 2**21)
    with pytest.raises(Negative):
        bank.deposit("ann", 0)
    with pytest.raises(StopIteration) as raised:
        bank.first_debtor()
    assert "in first_debtor" in str(raised.value.__cause__)

    async def use_asyncio() -> None:
        async with await aio.connect(cluster.name, client=PATIENT) as other:
            bank = other.state_machine()
            assert sorted(await asyncio.gather(*map(bank.deposit, "aaa"))) == [1, 2, 3]
            assert await asyncio.gather(*map(bank.blob, [2**21] * 9)) == [bytes(2**21)] * 9
            assert await other.state_machine(level="stale").balance("nobody") == 0
            with pytest.raises(AttributeError):
                await bank.withdraw()

    asyncio.run(use_asyncio())
    assert ray.get(ray.remote(lambda handle: handle.deposit("a")).remote(bank)) == 4
    assert run_command(status_command, cluster, "--verify").return_value == 0

    bank.stamp()
    verified = run_command(status_command, cluster, "--verify")
    assert verified.return_value == 1
    assert "differ in the field stamped" in note_with(cluster, "differ")
    with pytest.raises(raycons.Refused, match="the field stamped"):
        eventually(lambda: bank.deposit("b") < 0)

    def upgrade(self: Any, version: int) -> None:
        self.stamped = version

    edited = type("Bank", (Bank,), {"__upgrade__": upgrade, "echo": lambda self: self.stamped})
    with pytest.raises(raycons.BadArgument, match="pass version=1"):
        cluster_factory.start(state_machine=edited)
    cluster_factory.start(state_machine=edited, version=1)
    assert (bank.echo(), bank.balance("a")) == (0, 4)
    assert run_command(status_command, cluster, "--verify").return_value == 0
    advice = r"runs version 1.* roll back .* version=2.* start over .*stop\(.*, destroy=True\)"
    with pytest.raises(raycons.BadArgument, match=advice):
        cluster_factory.start(state_machine=Bank)
    cluster_factory.start(state_machine=Bank, version=2)
    assert bank.balance("a") == 4


PROGRAM = """
import sys, raycons, prices

class Shop:
    def __init__(self):
        self.sold = []

    def sell(self, name):
        self.sold.append(prices.Sale(name, prices.price(name)))
        return self.sold[-1]

cluster = raycons.start(sys.argv[1], path=sys.argv[2], state_machine=Shop, replicas=1)
assert cluster.state_machine().sell("tea") == prices.Sale("tea", 30)
"""
PRICES = """
import dataclasses

@dataclasses.dataclass
class Sale:
    name: str
    price: int

def price(name):
    return 10 * len(name)
"""


def test_the_class_outlives_its_program_and_its_files(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    import ray

    files = {tmp_path / "shop.py": PROGRAM, tmp_path / "prices.py": PRICES}
    for file, text in files.items():
        file.write_text(text)
    environment = {**os.environ, "RAY_ADDRESS": ray.get_runtime_context().gcs_address}
    command = [sys.executable, "-B", str(tmp_path / "shop.py"), cluster_factory.name, str(tmp_path)]
    subprocess.run(command, env=environment, check=True, timeout=240)
    for file in files:
        file.unlink()
    raycons.stop(cluster_factory.name)
    (cluster_factory.store(1) / "settings.json").unlink()
    with pytest.warns(UserWarning, match="settings files"):
        cluster = cluster_factory.start(client=PATIENT)
    assert cluster.state_machine().sell("cake").price == 40

    cluster.backup(tmp_path / "backup")
    raycons.stop(cluster.name, destroy=True)
    with raycons.restore(tmp_path / "backup", path=tmp_path) as restored:
        assert repr(restored.state_machine(timeout=120).sell("pie")) == "Sale(name='pie', price=30)"


@pytest.mark.parametrize(
    ("settings", "method", "arguments"),
    [
        pytest.param({}, "crash", (), id="kill"),
        pytest.param({}, "sleep", (3600,), id="hang", marks=pytest.mark.long),
        pytest.param(
            {"protocol": "multipaxos", "roles": raycons.Roles(proxies=0, replicas=2)},
            *("crash", ()),
            id="roles",
            marks=pytest.mark.long,
        ),
    ],
)
def test_one_command_gets_past_a_call_that_ends_every_member(
    cluster_factory: ClusterFactory, settings: dict[str, Any], method: str, arguments: Any
) -> None:
    cluster = cluster_factory.start(state_machine=Bank, client=PATIENT, **settings)
    assert cluster.state_machine().deposit("ann") == 1
    assert "no replica has stopped" in str(run_command(skip_call, cluster, 5).exception)
    with pytest.raises(raycons.OutcomeUnknown):
        getattr(cluster.state_machine(timeout=2), method)(*arguments)
    drop_named_call(cluster, method)
    assert cluster.state_machine().deposit("ann") == 2
    raycons.stop(cluster.name)
    assert cluster_factory.start(client=PATIENT).state_machine().balance("ann") == 2


@pytest.mark.long
def test_two_dropped_calls_stay_dropped_also_on_a_new_member(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    cluster = cluster_factory.start(state_machine=Bank, replicas=1, client=PATIENT)
    assert cluster.state_machine().deposit("ann") == 1
    module = tmp_path / "module"

    async def call_both() -> list[Any]:
        async with await aio.connect(cluster.name) as other:
            await (bank := other.state_machine(timeout=2)).blob(0)
            calls = bank.convert(str(module)), bank.crash()  # they share an entry
            return await asyncio.gather(*calls, return_exceptions=True)

    assert all(isinstance(each, raycons.OutcomeUnknown) for each in asyncio.run(call_both()))
    eventually(lambda: (each := copy_of(cluster)) and each.stopped_at and each.name == "Bank")
    drop_named_call(cluster, "convert")
    module.touch()
    drop_named_call(cluster, "crash")
    cluster.transfer_leader(cluster.add_member(timeout=120), timeout=60)
    assert cluster.state_machine().deposit("ann") == 2


@pytest.mark.parametrize("storage", ["memory", pytest.param("disk", marks=pytest.mark.long)])
def test_a_deadly_query_kills_only_one_member(
    cluster_factory: ClusterFactory, tmp_path: Path, storage: str
) -> None:
    cluster = cluster_factory.start(state_machine=Bank, storage=storage, client=PATIENT)
    bank, trace = cluster.state_machine(), tmp_path / "trace"
    assert bank.deposit("ann") == 1
    pids = {each.pid for each in cluster.status().replicas}
    for runs in (2, 3):
        with pytest.raises(raycons.Refused, match="the query audit has failed"):
            bank.audit(str(trace))
        assert trace.read_text() == "run " * runs
    assert (bank.deposit("ann"), bank.balance("ann")) == (2, 2)
    assert sum(map(processes.has_ended, pids)) == 1


def test_a_deadly_query_kills_no_follower(
    cluster_factory: ClusterFactory, tmp_path: Path, transport: TransportKind
) -> None:
    # A client that has lost the leader asks the followers, maybe before they have noticed.
    cluster = cluster_factory.start(state_machine=Bank, transport=transport, client=PATIENT)
    assert cluster.state_machine().deposit("ann") == 1
    status = cluster.status()
    follower = next(each for each in status.replicas if each.id != status.leader)
    client = raycons.ClientSettings(timeout_s=30.0, only_member=follower.id)
    with raycons.connect(cluster.name, client=client) as other:
        bank = other.state_machine()
        assert bank.balance("ann") == 1
        with pytest.raises(raycons.Refused, match="the query audit has failed"):
            bank.audit(str(tmp_path / "trace"))
    assert not processes.has_ended(follower.pid)


def test_callers_get_more_large_results_than_a_member_keeps_in_memory(
    cluster_factory: ClusterFactory,
) -> None:
    async def sizes() -> list[int]:
        async with await aio.connect(cluster_factory.name) as cluster:
            blob = cluster.state_machine(timeout=120).blob

            async def size() -> int:
                return len(await blob(4 << 20))

            return await asyncio.gather(*(size() for _ in range(100)))

    cluster_factory.start(state_machine=Bank, replicas=1)
    assert asyncio.run(sizes()) == [4 << 20] * 100


@pytest.mark.long
def test_an_upgrade_that_takes_seconds_causes_no_election(cluster_factory: ClusterFactory) -> None:
    def version(seconds: float, error: Exception | None) -> type:
        def upgrade(self: Bank, _: int) -> None:
            time.sleep(seconds)
            if error is not None:
                raise error
            self.deposit("ann", 10)

        return type("Bank", (Bank,), {"__upgrade__": upgrade})

    raft = raycons.RaftSettings(election_timeout_s=1.0)
    cluster = cluster_factory.start(state_machine=Bank, client=PATIENT, raft=raft)
    term = cluster.status().term
    with pytest.raises(Negative):
        cluster_factory.start(state_machine=version(0.5, Negative()), version=1)
    cluster_factory.start(state_machine=version(3, None), version=1)
    assert (cluster.state_machine().balance("ann"), cluster.status().term) == (10, term)


@pytest.mark.long
def test_a_slow_method_is_named_and_a_new_member_catches_up(
    cluster_factory: ClusterFactory,
) -> None:
    cluster = cluster_factory.start(state_machine=Bank, protocol="multipaxos", client=PATIENT)
    bank = cluster.state_machine()
    for count in range(1, 4):
        bank.sleep(2)
        assert bank.deposit("ann") == count
    assert "do slow work in the caller" in note_with(cluster, "calls of Bank.sleep took 2.")
    added = cluster.add_member(timeout=120)
    eventually(is_healthy(cluster, 4))
    cluster.transfer_leader(added)
    assert bank.balance("ann") == 3
    assert run_command(status_command, cluster, "--verify").return_value == 0


@pytest.mark.long
def test_the_archive_keeps_the_object(cluster_factory: ClusterFactory, tmp_path: Path) -> None:
    archive = tmp_path / "archive"
    cluster = cluster_factory.start(state_machine=Bank, archive=archive, replicas=1, client=PATIENT)
    for _ in range(30):
        cluster.state_machine().deposit("ann")
    cluster.sync()
    name = f"{cluster.name}-copy"
    try:
        with raycons.restore(archive, name, path=tmp_path) as copy:
            assert copy.state_machine(timeout=120).deposit("ann") == 31
    finally:
        raycons.stop(name, destroy=True, path=tmp_path)


class SlowToRestore(Bank):
    gate = ""  # a restore waits while this file exists

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        while os.path.exists(self.gate):
            time.sleep(0.1)


@pytest.mark.long
def test_add_member_waits_for_a_leader_that_restores_its_object(
    cluster_factory: ClusterFactory, tmp_path: Path
) -> None:
    bank, gate = SlowToRestore(), tmp_path / "gate"
    bank.gate = str(gate)
    cluster_factory.start(state_machine=bank, replicas=1)
    raycons.stop(cluster_factory.name)
    gate.touch()
    cluster = cluster_factory.start()
    (opening := threading.Timer(CHANGE_S + 5, gate.unlink)).start()
    try:
        assert cluster.add_member(timeout=120) in cluster.members()
    finally:
        opening.join()
