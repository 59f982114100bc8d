"""Calls, snapshots, upgrades and comparisons of a replicated object."""

import collections
import dataclasses
import enum
import functools
import itertools
import os
import sys
import threading
from collections.abc import Callable
from typing import Any, ClassVar, NamedTuple

import pytest

import raycons
from raycons.errors import BadArgument, ResultGone
from raycons.runtime.client.background import background
from raycons.runtime.objects import images
from raycons.runtime.objects.code.definition import installation
from raycons.runtime.objects.outcomes import CallerClasses, encode_arguments, result_of
from raycons.runtime.objects.process.host import Host
from raycons.runtime.objects.process.process_host import ProcessHost
from raycons.runtime.objects.saving.snapshots import PAUSE_RATIO
from raycons.runtime.state_machines.contract import Table
from raycons.runtime.state_machines.journal import PIECE_BYTES, JournalingMachine
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Failed, Put, Range
from raycons.runtime.state_machines.kv.objects import (
    Checkpoint,
    FetchResult,
    Query,
    Status,
)
from tests.runtime.state_machines.dict_state import DictState

from .group import Group, call_of, decode, encode

pytestmark = pytest.mark.slow


class Overdrawn(Exception):
    def __init__(self, who: str, missing: int) -> None:
        super().__init__(f"{who} lacks {missing}")
        self.missing = missing


class Tier(enum.Enum):
    PLAIN = 1
    GOLD = 2


@dataclasses.dataclass(slots=True)
class Account:
    balance: int = 0
    tier: Tier = Tier.PLAIN


class Transfer(NamedTuple):
    """`Bank` does not mention it, so the members get it with an argument."""

    who: str
    tier: Tier


@functools.cache
def fee(amount: int) -> int:
    return amount // 100


class Bank:
    opened: ClassVar[list[str]] = []

    def __init__(self) -> None:
        self.accounts: dict[str, Account] = collections.defaultdict(lambda: Account(0))
        self.attempts = 0
        self.kept: Any = None

    def deposit(self, who: str, amount: int) -> int:
        self.attempts += 1
        if self.accounts[who].balance + amount < 0:
            raise Overdrawn(who, -amount - self.accounts[who].balance)
        self.accounts[who].balance += amount - fee(abs(amount))
        return self.balance(who)

    def open(self, who: str) -> list[str]:
        self.opened.append(who)
        return self.opened

    def keep(self, value: Any) -> Any:
        self.kept = value
        return value

    def run(self, function: Callable[[Bank], Any]) -> Any:
        return function(self)

    @raycons.query
    def balance(self, who: str) -> int:
        return self.accounts[who].balance if who in self.accounts else 0

    @raycons.query
    def read(self, function: Callable[[Bank], Any]) -> Any:
        return function(self)


class Unloadable:
    def __reduce__(self) -> tuple[Any, ...]:
        return int, ("no number",)


def stored(group: Group, member: int = 0) -> list[bytes]:
    return [
        value for key, value in group.states[member].tables[Table.CURRENT].items() if key > b"P"
    ]


# --- calls ----------------------------------------------------------------------------------------


def test_calls_and_keys_share_commands_queries_and_revisions() -> None:
    group = Group(Bank)
    first, put, second = group.commit(
        call_of("deposit", "ann", 5), Put(b"a", b"1"), call_of("deposit", "ann", 2)
    )
    assert [first.revision + 1, put.revision + 1] == [put.revision, second.revision]
    asked = [Range(b"a"), Query("balance", encode_arguments("balance", ("ann",)))]
    pairs, balance = decode(group.machines[1].query(encode(asked)))
    assert pairs.pairs[0].value == b"1"  # type: ignore[union-attr]
    assert result_of("balance", balance, CallerClasses()) == 7  # type: ignore[arg-type]


def test_an_exception_reaches_the_caller_and_earlier_changes_remain() -> None:
    group = Group(Bank)
    with pytest.raises(Overdrawn, match=r"^ann lacks 3$") as raised:
        group.call("deposit", "ann", -3)
    assert raised.value.missing == 3
    assert "raise Overdrawn(who" in str(raised.value.__cause__)
    with pytest.raises(RuntimeError, match="run has raised SystemExit: 3"):
        group.call("run", lambda _: sys.exit(3))
    assert [bank.attempts for bank in group.objects] == [1, 1]


def test_members_share_no_argument_result_or_class_attribute() -> None:
    group = Group(Bank)
    group.call("keep", [1]).append(2)
    assert group.call("open", "ann") == ["ann"]
    assert [(bank.kept, bank.opened) for bank in group.objects] == [([1], ["ann"])] * 2
    assert group.objects[0].kept is not group.objects[1].kept
    assert Bank.opened == []


def test_values_have_the_classes_of_whoever_reads_them() -> None:
    group = Group(Bank)
    value = Transfer("ann", Tier.GOLD), Account(3, Tier.GOLD)
    assert group.call("keep", value) == value
    group.snapshot()
    group.restart(0)
    assert group.query("read", lambda bank: (bank.kept, bank.kept[0].tier is Tier.GOLD)) == (
        value,
        True,
    )


def test_time_and_chance_are_equal_on_all_members_and_after_a_restart() -> None:
    def draw(bank: Bank) -> Any:
        call = raycons.current_call()
        bank.kept = call.index, call.time, call.random.random(), call.random.random()
        return bank.kept

    group = Group(Bank)
    first, second = (
        result_of("run", each, CallerClasses())
        for each in group.commit(*[call_of("run", draw)] * 2)
    )
    assert first[:2] == second[:2] == (2, 0.002)
    assert len({*first[2:], *second[2:]}) == 4
    group.restart(1)
    assert [bank.kept for bank in group.objects] == [second] * 2
    with pytest.raises(RuntimeError, match="only in a method"):
        raycons.current_call()


def test_a_method_that_waits_for_a_cluster_gets_an_error() -> None:
    background()
    with pytest.raises(raycons.Unsupported, match="cannot use a cluster"):
        Group(Bank).call("run", lambda _: background().check_wait())


def test_a_query_cannot_run_a_method_that_writes() -> None:
    group = Group(Bank)
    assert group.ask(Query("keep", encode_arguments("keep", (1,)))).status is Status.NO_METHOD
    assert group.commit(call_of("__init__"))[0].status is Status.NO_METHOD


def test_a_cluster_without_a_state_machine_runs_no_code() -> None:
    command = Group(Bank).log[0]
    assert type(decode(KeyValueMachine(DictState()).apply(command))[0]) is Failed


def test_results_that_do_not_fit_into_the_answer_can_be_fetched() -> None:
    group = Group(Bank)
    outcomes = group.commit(*[call_of("run", lambda _, n=n: bytes([n]) * 2**20) for n in range(20)])
    assert len(encode(outcomes)) < 4 * 2**20
    assert outcomes[19].status is Status.DEFERRED
    fetched = group.ask(FetchResult(outcomes[19].id), member=1)
    assert result_of("run", fetched, CallerClasses()) == bytes([19]) * 2**20


# --- bad input ------------------------------------------------------------------------------------

LOCK = threading.Lock()


class Waits:
    async def wait(self) -> None: ...


class Yields:
    def items(self) -> Any:
        yield 1


class NeedsArgument(Bank):
    def __init__(self, size: int) -> None: ...


class UsesLock:
    def locked(self) -> bool:
        return LOCK.locked()


def bank_with(value: Any) -> Bank:
    bank = Bank()
    bank.kept = value
    return bank


@pytest.mark.parametrize(
    ("state_machine", "message"),
    [
        (Waits, "Waits.wait is an `async def`"),
        (Yields, "Yields.items is a generator"),
        (NeedsArgument, "pass an instance"),
        (UsesLock, "because of the global LOCK"),
        ("Bank", "is a str"),
        (bank_with({"a": LOCK}), r'Bank.kept\["a"\] cannot be pickled'),
        (bank_with(Unloadable()), "Bank.kept can be pickled, but not loaded"),
    ],
)
def test_a_class_that_cannot_be_replicated_is_refused(state_machine: Any, message: str) -> None:
    with pytest.raises(BadArgument, match=message):
        installation(state_machine)


def test_caspaxos_and_a_lone_version_are_refused_before_anything_starts() -> None:
    with pytest.raises(BadArgument, match="state_machine needs a log"):
        raycons.start("bank", state_machine=Bank, protocol="caspaxos")
    with pytest.raises(BadArgument, match="together with state_machine"):
        raycons.start("bank", version=2)


def test_bad_arguments_and_results_are_named() -> None:
    group = Group(Bank)
    with pytest.raises(BadArgument, match=r"argument \[0\]\[1\] of keep cannot be pickled"):
        group.call("keep", [0, LOCK])
    with pytest.raises(BadArgument, match=r"arguments of Bank\.keep cannot be loaded"):
        group.call("keep", Unloadable())
    with pytest.raises(ResultGone, match=r'Bank.run has run, but its result\["a"\] cannot be'):
        group.call("run", lambda _: {"a": threading.Lock()})
    with pytest.raises(ResultGone, match="run has run, but its result cannot be loaded"):
        group.call("run", lambda _: Unloadable())
    with pytest.raises(ResultGone, match="over 8,388,608"):
        group.call("run", lambda _: bytes(9 * 2**20))


@pytest.mark.parametrize(
    ("make", "problem"),
    [
        (threading.Lock, "Bank.kept cannot be pickled"),
        (Unloadable, "Bank.kept can be pickled, but not loaded"),
        (lambda: [os.urandom(2**17) for _ in range(3)], "larger than"),
    ],
)
def test_without_a_good_snapshot_the_calls_are_kept(
    make: Callable[[], Any], problem: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(images, "MAX_SNAPSHOT_BYTES", 2**17)
    group = Group(Bank)
    group.call("run", lambda bank: setattr(bank, "kept", make()))
    assert group.call("deposit", "ann", 5) == 5
    group.idle()
    assert problem in group.machines[0].status()["snapshot_problem"]
    group.restart(0)
    assert group.query("balance", "ann") == 5
    group.call("keep", None)
    group.idle()
    assert [machine.status()["snapshot_problem"] for machine in group.machines] == ["", ""]
    assert len(stored(group)) <= 2


# --- snapshots ------------------------------------------------------------------------------------


def test_the_journal_stays_short_and_an_idle_object_writes_nothing() -> None:
    group = Group(Bank)
    for _ in range(5):
        for _ in range(50):
            group.call("deposit", "ann", 1)
        group.idle()
        assert len(stored(group)) == len(stored(group, 1)) == 2  # the snapshot, and the digests
    entries = len(group.log)
    group.query("balance", "ann")
    group.idle(10)
    assert len(group.log) == entries


def test_a_restart_at_any_entry_applies_each_call_once() -> None:
    group = Group(Bank)
    group.call("run", lambda bank: setattr(bank, "kept", [bank, bank.accounts, bytes(300_000)]))
    for count in range(1, 13):
        group.call("deposit", "ann", 1)
        group.call("open", "ann")
        if count % 3 == 0:
            group.snapshot()
        if count == 7:
            group.call("run", lambda bank: bank.kept.pop() and None)
        group.restart(1)
        bank = group.objects[1]
        assert (bank.balance("ann"), len(bank.opened)) == (count, count)
        assert bank.kept[0] is bank
        assert bank.kept[1] is bank.accounts
        assert count < 3 or max(map(len, stored(group, 1))) <= PIECE_BYTES


def test_a_slow_snapshot_is_taken_less_often_and_calls_wait_only_for_its_pickle() -> None:
    class SlowHost(Host):
        work: list[Callable[[], None]] = []  # noqa: RUF012
        now = staticmethod(itertools.count().__next__)  # each look at the clock takes a second

        def start(self, work: Callable[[], None]) -> None:
            self.work.append(work)

    group = Group(Bank, members=1)
    group.restart(0, SlowHost())
    machine = group.machines[0]
    assert not machine.is_ready(2)
    assert group.ask(Query("balance", b"")).status is Status.BUSY
    SlowHost.work.pop()()
    group.snapshot()
    assert not machine.is_ready(3)
    assert not machine.is_ready(3)
    SlowHost.work.pop()()
    assert machine.is_ready(3)
    group.call("deposit", "ann", 1)
    group.idle(int(PAUSE_RATIO * machine.snapshots.duration_s) - 10)
    assert not SlowHost.work
    group.idle(11)
    assert SlowHost.work
    group.restart(0)  # the snapshot was stored together with a later call
    assert group.query("balance", "ann") == 1


def test_a_log_becomes_a_state_without_running_any_code() -> None:
    group = Group(Bank)
    group.call("deposit", "ann", 5)
    group.idle()
    group.install(second_version(), 1)
    group.call("deposit", "ann", 2)
    group.states[1] = DictState()
    replay = JournalingMachine(group.states[1])
    for command in group.log:
        replay.apply(command)
    live = group.machines[0].liveness()
    ours, theirs = (
        {
            key: value
            for key, value in state.tables[Table.CURRENT].items()
            if live(Table(0), key, b"")
        }
        for state in group.states
    )
    assert ours == theirs
    group.restart(1)
    assert group.objects[1].cents == group.objects[0].cents == {"ann": 700}


# --- versions -------------------------------------------------------------------------------------


def second_version(fails: bool = False) -> type:
    def upgrade(self: Any, version: int) -> None:
        self.cents = {who: 100 * each.balance for who, each in vars(self).pop("accounts").items()}
        self.kept = version
        if fails:
            raise KeyError("no luck")

    def create(self: Any, currency: str = "EUR") -> None:
        self.cents, self.currency = {}, currency

    def deposit(self: Any, who: str, amount: int) -> str:
        self.cents[who] += 100 * amount
        return f"{self.cents[who]} {self.currency}"

    create.__name__ = "__init__"
    methods = {"__init__": create, "__upgrade__": upgrade, "deposit": deposit}
    return type("Bank", (), {"__module__": __name__, **methods})


def test_each_call_is_replayed_with_the_version_that_applied_it() -> None:
    group = Group(Bank)
    group.call("deposit", "ann", 5)
    group.call("run", lambda bank: setattr(bank, "kept", threading.Lock()))  # it gets replaced
    group.install(second_version(), 3)
    assert group.call("deposit", "ann", 1) == "600 EUR"
    group.install(Bank, 2)
    for _ in range(2):
        group.restart(1)
        assert vars(group.objects[1]) == {**vars(group.objects[0]), "kept": 0}
        group.snapshot()


def test_the_object_gets_the_new_classes_wherever_they_are_defined(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def worth(self: Any) -> int:
        return int(self.balance) * 2

    moved = type("Account", (), {"__module__": "moved", "worth": worth})
    methods = {
        "__module__": "moved",
        "worth": lambda self: (moved, self.accounts["ann"].worth())[1],
    }
    group = Group(Bank)
    group.call("deposit", "ann", 5)
    monkeypatch.delitem(globals(), "Account")
    group.install(type("Bank", (type("Bank", (), {"__module__": "moved"}),), methods), 1)
    for _ in range(2):
        assert group.call("worth") == 10
        group.snapshot()
        group.restart(0)


def test_a_failed_upgrade_changes_nothing() -> None:
    group = Group(Bank)
    group.call("deposit", "ann", 5)
    with pytest.raises(KeyError, match="no luck"):
        group.install(second_version(fails=True), 1)
    group.call("run", lambda bank: setattr(bank, "lock", threading.Lock()))
    with pytest.raises(BadArgument, match=r"Bank\.lock"):
        group.install(second_version(), 1)
    group.restart(0)
    assert group.call("deposit", "ann", 1) == 6


def test_only_an_edit_changes_the_digest_of_a_class() -> None:
    def digest(source: str) -> str:
        names: dict[str, Any] = {"__name__": "__main__"}
        exec(source, names)
        return installation(names["A"]).info.digest

    source = "FEE = 1\ndef g(): return 2\nclass A:\n    def f(self, n=3): return FEE + g() + n + 4"
    assert digest(source) == digest(f"\n# a comment\n{source}")
    assert len({digest(source.replace(number, "9")) for number in "01234"}) == 5


# --- divergence -----------------------------------------------------------------------------------


def test_equal_copies_raise_no_alarm() -> None:
    group = Group(Bank, members=3)
    group.call("keep", [{"a", "b", 3}, float("nan"), Account(), collections.deque([1])])
    for _ in range(3):
        group.call("run", lambda bank: (bank, bank.deposit("ann", 1)))
        group.restart(2)
        group.idle()
    assert [machine.comparison.compared for machine in group.machines] == [
        group.machines[0].checkpoints.latest
    ] * 3
    assert [group.divergence(member) for member in range(3)] == [""] * 3


# --- calls that end the member --------------------------------------------------------------------


def test_an_error_that_other_hosts_may_not_get_stops_the_member() -> None:
    group = Group(Bank)
    group.restart(0, host := ProcessHost(None))
    while not group.machines[0].is_ready(2):
        pass
    with pytest.raises(ImportError):
        group.query("read", lambda _: __import__("no_such_module"))
    assert host.stopped is None
    with pytest.raises(ImportError):
        group.call("run", lambda _: __import__("no_such_module"))
    assert group.machines[0].status()["stopped_in"] == "run"


def test_a_call_in_the_entry_of_a_checkpoint_is_not_in_its_snapshot() -> None:
    class LateHost(ProcessHost):
        can_fork = False

        def start(self, work: Callable[[], None]) -> None:
            self.thread = threading.Timer(0.02, work)
            self.thread.start()

    group, host = Group(Bank, members=1), LateHost(None)
    group.restart(0, host)
    host.thread.join()
    group.commit(Checkpoint(-1), call_of("deposit", "ann", 5))
    host.thread.join()
    group.call("deposit", "ann", 1)
    assert group.machines[0].snapshots.count == 1
    group.restart(0)
    assert group.query("balance", "ann") == 6


def test_the_status_names_the_slowest_recent_call() -> None:
    class TimedHost(Host):
        seconds = 0.0

        def now(self) -> float:
            return self.seconds

        def note_method(self, name: str) -> None:
            self.seconds += {"keep": 2.0, "open": 0.25}.get(name, 0.0)

    group = Group(Bank, members=1)
    group.restart(0, host := TimedHost())
    machine = group.machines[0]
    group.call("keep", 1)
    group.call("open", "ann")
    assert machine.status()["slow_methods"] == "keep"
    host.seconds += 600
    group.call("open", "bob")
    assert machine.status()["slow_methods"] == "open"


def test_a_keyboard_interrupt_is_a_result_in_the_process_of_a_member() -> None:
    def interrupt(_: Bank) -> None:
        raise KeyboardInterrupt

    group = Group(Bank, members=1)
    group.restart(0, ProcessHost(None))
    while not group.machines[0].is_ready(2):
        pass
    with pytest.raises(RuntimeError, match="run has raised KeyboardInterrupt"):
        group.call("run", interrupt)
