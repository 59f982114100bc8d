"""What an experiment does alike in virtual time and on Ray."""

import contextlib
import pickle
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

import raycons
from raycons.lab import Experiment, Raft
from tests.runtime.objects.scheduler import Scheduler

from . import classes
from .test_saved import assert_same
from .variants import CommitsAlone

Start = Callable[..., Experiment]


class Backends:
    """The tests; each subclass runs them on one back end."""

    backend: Any

    @pytest.fixture
    def start(self) -> Iterator[Start]:
        with contextlib.ExitStack() as stack:

            def start(protocol: Any = "raft", **options: Any) -> Experiment:
                # A busy host must not cause elections of its own.
                timing = {} if protocol == "caspaxos" else {"election_timeout_ms": 600}
                options = {"rtt_ms": 40, **timing, **options}
                return stack.enter_context(Experiment(protocol, backend=self.backend, **options))

            yield start

    @pytest.mark.parametrize("protocol", ["raft", "multipaxos", "caspaxos"])
    def test_distant_members_survive_a_kill(self, start: Start, protocol: str) -> None:
        timing = {} if protocol == "caspaxos" else {"election_timeout_ms": 1000}
        x = start(protocol, rtt_ms=200, **timing)
        x.kill(x.leader)
        serve(x)
        assert x.operations().ok.all()
        assert x.check()

    @pytest.mark.parametrize(
        "cluster",
        [{}, pytest.param({"protocol": "multipaxos", "roles": "2,1,2"}, marks=pytest.mark.long)],
    )
    def test_a_class_is_checked_across_a_restart(self, start: Start, cluster: Any) -> None:
        x = start(state_machine=classes.Tidy, calls=classes.calls, clients=2, **cluster)
        victim = x.replicas[0]
        x.kill(victim)
        serve(x)
        x.restart(victim)
        serve(x)
        assert x.check(), x.check()
        x.close()
        assert x.check(), x.check()
        assert not x.check().remarks
        assert pickle.loads(pickle.dumps(x)).check() == x.check()

    @pytest.mark.slow
    @pytest.mark.sampled(1)
    @pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
    def test_a_class_may_use_the_clock_ids_sets_and_globals(
        self, start: Start, protocol: str
    ) -> None:
        def has_answered_all_since(start_s: float) -> bool:
            answered = x.operations().query(f"ok and start_s > {start_s}").method
            return set(answered) == {"place", "ship", "count", "quote"}

        x = start(protocol, state_machine=classes.Shop, calls=classes.shopping, clients=3)
        until(x, partial(has_answered_all_since, x.now))
        x.run(1.1)  # for a snapshot
        x.kill(x.leader)
        until(x, partial(has_answered_all_since, x.now))
        x.restart()
        x.run(1.1)  # for a comparison
        until(x, partial(has_answered_all_since, x.now))
        assert x.check(), x.check()
        assert not x.check().remarks
        operations = x.operations().query("ok")
        assert operations.raised.isna().all()
        assert set(operations.query("method == 'count'").kind.tail(1)) == {"write"}
        assert set(operations.query("method == 'quote'").kind) == {"read"}
        assert classes.orders_placed == 0

    def test_an_address_in_a_result_stops_the_object_and_is_named(self, start: Start) -> None:
        x = start(state_machine=classes.Numbering, calls=lambda _: ("deposit", "ann", 1))
        until(x, lambda: "Refused" in set(x.operations().raised))
        assert x.check().invariant == "determinism"
        assert x.check().explanation.startswith("deposit('ann', 1) by client")

    @pytest.mark.slow
    def test_calls_wait_for_the_timers_of_a_class(self, start: Start) -> None:
        def claimed() -> int:
            claims = x.operations().query("method == 'claim' and ok")
            return int(claims.raised.isna().sum())

        first = iter([("submit", "task"), *[("claim", 0.2)] * 20])
        x = start(state_machine=Scheduler, calls=lambda _: next(first, "size"), clients=1)
        until(x, lambda: claimed() >= 3)  # of the same task, each after the last has expired
        assert x.check(), x.check()

    @pytest.mark.quick
    def test_a_killed_leader_is_replaced_and_the_results_outlive_the_run(
        self, start: Start
    ) -> None:
        with start(clients=2) as x:
            serve(x)
            old = x.leader
            x.kill(old)
            serve(x)
        won = x.elections().dropna(subset="leader").iloc[-1]
        assert (won.cause, won.leader) == (f"kill {old}", x.leader)
        phases = [won.detection_ms, won.election_ms, won.first_commit_ms]
        assert sum(phases) == pytest.approx(won.failover_ms)
        assert won.detection_ms > 19 and won.election_ms > 78 and won.first_commit_ms > 39
        operations = x.operations()
        assert set(operations.client) == {0, 1}
        assert operations.start_s.min() >= 0 and operations.latency_ms.min() > 39
        assert old in set(x.messages().query("type == 'Append'").sender)
        last_terms = x.logs().groupby("member").term.max()
        assert last_terms[old] < last_terms[x.leader] == won.term
        assert x.check()
        assert f"kill {old}" in x._repr_html_()
        assert any(event.text.startswith("vote for me") for event in x.trace().events)
        with pytest.raises(raycons.Closed):
            x.run(1)

    @pytest.mark.parametrize(
        ("protocol", "options"),
        [
            ("multipaxos", {"pre_vote": False}),
            ("multipaxos", {"roles": raycons.Roles(proxies=1, acceptors=1, replicas=1)}),
            ("caspaxos", {}),
        ],
    )
    def test_every_form_survives_a_kill_and_a_pause(
        self, start: Start, protocol: str, options: dict[str, Any]
    ) -> None:
        x = start(protocol, read_share=0.3, **options)
        x.kill(x.leader)
        serve(x)
        x.restart()
        x.pause(x.leader)
        serve(x)
        x.resume()
        assert len(x.followers) == len(x.members) - 1
        assert x.elections().empty == x.logs().empty == (protocol == "caspaxos")
        assert "Accept" in set(x.messages().type)
        assert x.check()

    def test_faults_last_until_they_are_undone(self, start: Start) -> None:
        x = start()
        leader, (apart, other) = x.leader, x.followers
        x.partition(apart)
        x.pause(apart)
        x.kill(apart)
        length = log_length(x, apart)
        x.delay(leader, other, ms=30)
        x.kill(other)
        x.restart()
        assert serve(x) > 40 + 2 * 29
        assert log_length(x, apart) <= length
        x.heal(apart)
        until(x, lambda: log_length(x, apart) > length)

    def test_a_link_can_be_cut_in_one_direction(self, start: Start) -> None:
        x = start()
        leader, (mute, other) = x.leader, x.followers
        x.pause(other)
        x.cut(mute, leader, one_way=True)
        x.run(0.1)
        began_s, replies = x.now, sent_by(x, mute)
        x.run(0.5)
        assert sent_by(x, mute) > replies  # so it hears the leader
        assert x.operations().query(f"ok and start_s > {began_s}").empty
        x.heal()
        serve(x)

    def test_the_leaders_place_and_the_quorum_decide_the_latency(self, start: Start) -> None:
        rtt_ms = [[0, 20, 60], [20, 0, 120], [60, 120, 0]]
        x = start(
            "multipaxos", rtt_ms=rtt_ms, quorums=raycons.Flexible([1, 2, 3], prepare=1, accept=3)
        )
        for leader, farthest_ms in (("m1", 60), ("m2", 120)):
            x.transfer(leader)
            assert x.leader == leader
            assert serve(x) > farthest_ms - 1
        assert x.elections().cause.iloc[-1] == "transfer to m2"

    @pytest.mark.parametrize("protocol", ["raft", "caspaxos"])
    def test_locations_disks_and_membership_work_together(
        self, start: Start, protocol: str
    ) -> None:
        x = start(protocol, clients=["m3"], rate=20, keys=2, jitter_ms=2, sync_ms=10)
        if protocol == "raft":
            x.transfer("m1")
        usual_ms = serve(x)
        assert usual_ms > (88 if protocol == "raft" else 48)
        x.partition("m3")
        x.run(0.1)
        later = f"start_s > {x.now}"
        until(x, lambda: len(x.operations().query(later)) > 3)
        assert not x.operations().query(later).ok.any()
        x.heal()
        x.cut("m2", "m3", loss=0.3)
        x.slow_disk(x.members, ms=100)
        assert serve(x) > 148
        x.heal()
        new = x.add()
        x.remove("m1")
        x.kill("m2")  # so the new member is in each quorum
        serve(x)
        x.close()
        assert x.members == ["m2", "m3", new] and x.check()
        assert x.placement().host.notna().all() == (self.backend == "ray")
        assert_same(pickle.loads(pickle.dumps(x)), x)

    def test_the_clients_notice_a_lost_write_without_any_read(self, start: Start) -> None:
        x = start(CommitsAlone, rtt_ms=0, election_timeout_ms=200, client_timeout=1)
        x.partition(x.leader)
        x.wait_for("election")
        until(x, lambda: not x.check().linearizable)
        assert not x.check()

    def test_stale_reads_are_answered_without_a_quorum(self, start: Start) -> None:
        x = start(read_share=1, read_level="stale")
        x.partition(*([member] for member in x.members))
        began_s = x.now
        until(x, lambda: len(x.operations().query(f"ok and start_s > {began_s}")) > 3)
        assert set(x.operations().kind) == {"read"}

    def test_a_mistake_in_a_rule_is_raised(self, start: Start) -> None:
        class Mistaken(Raft):
            def log_is_up_to_date(self, candidate: Any, own: Any) -> bool:
                return candidate.length > 0

        with pytest.raises((AttributeError, raycons.ClusterError), match="no attribute 'length'"):
            start(Mistaken)


class TestSimulated(Backends):
    backend = "simulated"


@pytest.mark.usefixtures("ray_session")
class TestOnRay(Backends):
    backend = "ray"

    @pytest.mark.sampled(1)
    @pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
    def test_members_commit_and_elect_while_every_sync_takes_a_second(
        self, start: Start, protocol: str
    ) -> None:
        x = start(protocol, clients=3, election_timeout_ms=200, client_timeout=60)
        x.slow_disk(x.members, ms=1000)
        assert serve(x) >= 1000
        x.kill(until(x, lambda: x.leader))
        assert serve(x) >= 1000
        assert x.check()

    def test_a_copy_that_depends_on_its_process_is_named(self, start: Start) -> None:
        draws = [("deposit", "ann", 1)]
        x = start(state_machine=classes.Local, calls=lambda _: draws[0], replicas=1)
        assert x.check().invariant == "equal copies"
        assert "the copy on m1 differs from a plain Local in Local.pid" in x.check().explanation
        draws[0] = ("withdraw", "ann", 1)
        with pytest.raises(raycons.BadArgument, match="Local has no method 'withdraw'"):
            until(x, lambda: False)

    def test_a_forgotten_experiment_is_pointed_out(self, start: Start) -> None:
        first = start(replicas=1)
        with pytest.raises(raycons.Unsupported, match="simulated disk"):
            first.kill("m1", lose_writes=1)
        with pytest.warns(UserWarning, match="still running on Ray") as warned:
            start(replicas=1)
        assert warned.pop(UserWarning).filename == __file__


def until(x: Experiment, condition: Callable[[], Any]) -> Any:
    """Run until the condition holds; returns its value."""
    deadline = x.now + 120
    while not (value := condition()):
        assert x.now < deadline
        x.run(0.1)
    return value


def serve(x: Experiment) -> float:
    """Run until three new writes have succeeded; returns the lowest latency."""
    new = f"ok and kind == 'write' and start_s > {x.now}"
    until(x, lambda: len(x.operations().query(new)) >= 3)
    return float(x.operations().query(new).latency_ms.min())


def log_length(x: Experiment, member: str) -> int:
    return int((x.logs().member == member).sum())


def sent_by(x: Experiment, member: str) -> int:
    return int(x.messages().query(f"sender == '{member}'")["count"].sum())
