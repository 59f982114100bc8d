"""Experiments with a user's class, in virtual time."""

import pickle
import threading
from pathlib import Path
from random import Random
from typing import Any

import pytest

import raycons
from raycons import lab
from raycons.errors import BadArgument
from raycons.lab import Experiment, Node
from raycons.lab.experiments.calls import MethodCall
from raycons.lab.experiments.objects.order import Finding, log_order
from raycons.lab.experiments.objects.reports import AppliedCall, ObjectReports
from raycons.runtime.objects.running.instance import Instance
from raycons.runtime.objects.running.waiters import Waiters
from raycons.runtime.state_machines.kv.objects import Call
from raycons.selftest.mutants import find
from raycons.selftest.mutants.patch import Patch
from tests.runtime.objects.scheduler import Scheduler

from . import classes
from .classes import Bank, calls
from .variants import CommitsAlone

pytestmark = pytest.mark.slow


def experiment(kind: object = Bank, protocol: Any = "raft", **options: Any) -> Experiment:
    defaults: dict[str, Any] = {"calls": calls, "clients": 4, "rtt_ms": 10}
    return Experiment(protocol, state_machine=kind, **defaults | options)


def test_a_correct_class_survives_a_partition_and_is_saved_with_its_verdict(tmp_path: Path) -> None:
    with experiment() as x:
        x.partition(x.leader)
        x.run(1.5)
    verdict, operations = x.check(), x.operations()
    assert verdict, verdict
    assert not verdict.remarks
    assert len(x.outages()) == len(x.elections()) == 1
    kinds = set(zip(operations.method, operations.kind, strict=True))
    assert kinds == {("deposit", "write"), ("balance", "read")}
    assert set(operations.raised.dropna()) == {"ValueError"}
    assert operations.ok.all()
    x.save(tmp_path / "bank.raycons")
    for copy in (lab.load(tmp_path / "bank.raycons"), pickle.loads(pickle.dumps(x))):
        assert copy.check() == verdict
        assert copy.operations().equals(operations)
        assert copy.summary() == x.summary()
        assert "Bank on raft" in repr(copy)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("kind", "invariant", "words"),
    [
        (classes.Numbering, "determinism", "before time 0 is not deterministic"),
        (classes.Addressing, "determinism", "differ in Addressing.address"),
        (classes.Locking, "snapshots", "Locking.lock cannot be pickled"),
        (classes.Forgetful, "snapshots", "loses or changes Forgetful.bonus"),
    ],
)
def test_a_mistake_in_the_class_is_named(kind: type, invariant: str, words: str) -> None:
    with experiment(kind) as x:
        x.run(0.8)
    verdict = x.check()
    assert verdict.invariant == invariant
    assert words in verdict.explanation


def test_the_first_call_that_differs_is_named_although_comparisons_are_rare() -> None:
    drawn: list[int] = []

    def numbered(_: object) -> tuple[str, str, int]:
        drawn.append(len(drawn) + 1)
        return "deposit", "ann", drawn[-1]

    with experiment(classes.Addressing, calls=numbered, clients=1, rtt_ms=2) as x:
        x.run(1.5)
    assert len(drawn) > 2 * classes.LATE
    assert x.check().explanation.startswith(f"deposit('ann', {classes.LATE}) by client 0 at 0.")


def test_a_query_that_changes_a_field_goes_through_the_log_from_then_on() -> None:
    with experiment(classes.Counting) as x:
        x.run(1.5)
    assert x.check(), x.check()
    kinds = x.operations().query("method == 'balance'").kind
    assert (kinds.iloc[0], kinds.iloc[-1]) == ("read", "write")


def test_a_change_that_the_members_overlook_in_a_query_is_named() -> None:
    with experiment(classes.Hiding) as x:
        x.run(0.2)
    assert x.check().invariant == "read-only queries"
    assert "changed Hiding.asked" in x.check().explanation


def test_a_call_that_changes_a_field_and_then_raises_gets_a_remark() -> None:
    with experiment(classes.Hasty) as x:
        x.run(0.2)
    [remark] = x.check().remarks
    assert x.check()
    assert "changed Hasty.calls and then raised ValueError('a deposit is positive')" in remark


def test_a_result_that_cannot_be_pickled_gets_a_remark() -> None:
    class Keys:
        def make(self) -> object:
            return threading.Lock()

    with experiment(Keys(), calls=lambda _: "make") as x:
        x.run(0.1)
    [remark] = x.check().remarks
    assert "Keys.make has run, but its result cannot be pickled" in remark
    assert set(x.operations().raised) == {"ResultGone"}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "options",
    [
        {"client_timeout": 0.1},
        {"protocol": "multipaxos", "rate": 100, "connections": 1},
        {"protocol": "multipaxos", "roles": "2,3,2,1", "clients": ["m8", "m7"]},
    ],
)
def test_every_step_keeps_a_subtle_class_correct(options: dict[str, Any]) -> None:
    x = experiment(classes.Tidy, **{"rtt_ms": 20} | options)
    x.run(1.1)  # for a snapshot
    x.slow_disk(x.members, ms=150)  # clients give up on calls that are applied later
    x.run(0.4)
    x.heal()
    x.kill(members := x.members)
    x.restart(members)
    x.run(1)
    if "roles" not in options:
        x.remove(x.add())
        x.transfer(x.followers[0])
    x.pause(leader := x.leader)
    x.run(1)
    x.resume(leader)
    x.run(0.5)
    assert x.check(), x.check()
    assert not x.check().remarks
    assert x.operations().tail(5).ok.all()
    assert ("OutcomeUnknown" in set(x.operations().error)) == ("client_timeout" in options)
    assert classes.Tidy.seen == []


def test_a_stale_query_contradicts_real_time() -> None:
    with experiment(read_level="stale", clients=["m1", "m2", "m3"]) as x:
        x.run(0.3)
    assert x.check().invariant == "linearizability"
    assert "had returned, but saw an earlier state" in x.check().explanation


def test_a_wrong_answer_of_a_member_is_found() -> None:
    with Patch() as patch:
        patch.edit(
            Instance.query_all,
            "= self._query(query)",
            "= self._query(query)[0], pickle.dumps(-1), ''",
        )
        with experiment() as x:
            x.run(0.1)
    assert "returned -1, but on a plain Bank with the same calls" in x.check().explanation


def test_a_member_that_restores_a_wrong_copy_is_named() -> None:
    with find("calls-replayed-over-the-snapshot").applied(), experiment(rtt_ms=40) as x:
        x.run(2.5)  # until a snapshot is on the disk
        x.kill(follower := x.followers[0])
        x.restart(follower)
        x.run(0.2)
    assert x.check().invariant == "equal copies"
    assert f"the copy on {follower} differs from a plain Bank in Bank.balances" in repr(x.check())


def test_a_call_that_is_applied_twice_is_named() -> None:
    with find("retries-done-again").applied(), experiment() as x:
        x.slow_disk(x.members, ms=1500)
        x.run(4)
        x.heal()
        x.run(1)
    assert x.check().invariant == "exactly once"


def test_a_broken_protocol_is_blamed_before_the_class() -> None:
    with experiment(protocol=CommitsAlone) as x:
        x.run(0.1)  # until the followers have the class
        x.partition(leader := x.leader)
        x.run(0.05)
        x.kill(leader)
        x.run(0.5)
    assert x.check().invariant == "leader completeness"
    assert not x.check().linearizable


def test_calls_after_an_unreported_one_are_not_blamed(monkeypatch: pytest.MonkeyPatch) -> None:
    with experiment(client_timeout=0.1) as x:
        x.slow_disk(x.members, ms=150)
        x.run(0.4)
        x.heal()
        x.run(0.3)
    monkeypatch.setattr(ObjectReports, "add", lambda *_: None)
    assert x.check()
    assert "calls were not checked" in x.check().remarks[0]


def test_a_check_that_takes_too_long_says_so() -> None:
    with experiment() as x, pytest.raises(TimeoutError, match="raise timeout="):
        x.check(timeout=1e-9)


class Quiet(Node):
    pass


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"protocol": "caspaxos"}, "state_machine needs a log"),
        ({"protocol": Quiet}, "but Quiet is a Node"),
        ({"kind": None}, "pass it together with state_machine="),
        ({"kind": dict}, "expected your own class"),
        ({"calls": None}, "needs a function that draws a call"),
        ({"clients": 0}, "at least one client"),
        ({"keys": 2}, "keys= does not apply"),
        ({"read_share": 0.5}, "read_share= does not apply"),
        ({"calls": lambda _: None}, "calls returned None: expected the name of a method"),
        ({"calls": lambda _: "withdraw"}, "no method 'withdraw'; its methods are balance, deposit"),
        ({"calls": lambda _: ("deposit", threading.Lock())}, "cannot be pickled"),
        ({"calls": lambda _: ("deposit", bytes(2**20))}, "but the limit is"),
    ],
)
def test_bad_arguments_are_refused(options: dict[str, Any], words: str) -> None:
    with pytest.raises(BadArgument, match=words):
        experiment(**options)


class Broken:
    def work(self) -> None:
        raise KeyError


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("kind", "drawn", "words"),
    [
        (Bank, [("deposit", "ann")], "every call of deposit raised TypeError"),
        (Bank, [("deposit", "ann"), ("balance", "ann")], "every call of deposit"),
        (Broken, ["work"], "no call has returned"),
    ],
)
def test_calls_that_only_fail_test_nothing(kind: type, drawn: list[Any], words: str) -> None:
    def draw(random: Random) -> Any:
        return random.choice(drawn)

    with experiment(kind, calls=draw) as x:
        x.run(0.1)
    assert not x.check() and words in x.check().explanation
    result = lab.check("raft", state_machine=kind, calls=draw, read_share=None, seeds=1)
    assert not result and not result.violations and words in str(result)


@pytest.mark.parametrize(
    ("applied", "words"),
    [
        ([AppliedCall(1, 0, 0, b""), AppliedCall(1, 0, 1, b"")], "a and b have one place"),
        ([AppliedCall(1, 0, 2, b"")], "c was applied, although it raised Unavailable"),
    ],
)
def test_reports_that_fit_no_order_are_a_finding(applied: list[AppliedCall], words: str) -> None:
    made = [MethodCall(0, 0.0, "call", name, request=Call(name, b"")) for name in "abc"]
    made[2].error, made[2].had_no_effect = "Unavailable", True
    reports = ObjectReports()
    reports.applied.update(applied)
    with pytest.raises(Finding, match=words):
        log_order(made, reports, lambda call: call.key)


class Interrupted:
    def __init__(self) -> None:
        self.calls = 0

    def add(self) -> None:
        self.calls += 1
        if self.calls == 200:
            raise KeyboardInterrupt

    @raycons.query
    def now(self) -> tuple[int, float]:
        return raycons.current_call().index, raycons.current_call().time


def test_an_interrupt_in_a_method_stops_the_experiment() -> None:
    with experiment(Interrupted, calls=lambda _: "add") as x, pytest.raises(KeyboardInterrupt):
        x.run(5)


def test_a_query_may_read_the_time_before_the_first_call() -> None:
    with experiment(Interrupted, calls=lambda _: "now") as x:
        x.run(0.1)
    assert x.check(), x.check()


# --- conditions and timers ------------------------------------------------------------------------


def scheduling(random: Random) -> tuple[Any, ...]:
    return random.choice(
        [("submit", "task"), ("claim", 0.3), ("claim", 0.3), ("size",), ("backlog",)]
    )


def test_waiting_is_no_outage_and_timers_are_checked() -> None:
    with experiment(Scheduler, calls=scheduling) as x:
        x.run(1)
        assert x.outages().empty
        x.partition(x.leader)
        x.run(1.5)
    verdict, operations = x.check(), x.operations()
    assert verdict, verdict
    assert not verdict.remarks
    assert len(x.outages()) == 1
    claims = operations[operations.method == "claim"]
    assert (claims.raised == "waiting").any()
    assert claims.raised.isna().sum() > (operations.method == "submit").sum() + 50  # after timers


class Touching(Scheduler):
    touched = 0

    def _touch(self) -> Any:
        self.touched += 1
        return self.waiting

    @raycons.when(lambda self: self._touch())
    def claim(self, lease_s: float = 10) -> Any:
        return super().claim(lease_s)


class Addressing(Scheduler):
    def _expire(self, claim: int) -> None:
        self.version = id(self)


@pytest.mark.long
@pytest.mark.parametrize(
    ("kind", "invariant", "words"),
    [
        (Touching, "read-only conditions", "changes Touching.touched each time"),
        (Addressing, "determinism", "the timer _expire is not deterministic"),
    ],
)
def test_a_mistake_in_a_condition_or_a_timer_is_named(
    kind: type, invariant: str, words: str
) -> None:
    with experiment(kind, calls=scheduling) as x:
        x.run(1)
    assert (x.check().invariant, words in x.check().explanation) == (invariant, True)


def test_a_waiter_that_stays_blocked_although_its_condition_holds_is_named() -> None:
    def run() -> Experiment:
        first = iter([("claim", 60), *[("size",)] * 20, ("submit", "task")])
        with experiment(Scheduler, calls=lambda _: next(first, "size")) as x:
            x.run(2)
        return x

    assert run().check()
    with Patch() as patch:
        patch.edit(Waiters.note_change, "group.is_stale = True", "pass")
        verdict = run().check()
    assert verdict.invariant == "waiting"
    assert verdict.explanation.startswith("claim(60) by client")
