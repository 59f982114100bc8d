"""Experiments with a user's `Node` class, on both back ends."""

import heapq
import pickle
import runpy
import time
from dataclasses import dataclass
from enum import Enum
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest

import raycons
from raycons.lab import Experiment, Node, persistent
from tests.docs.pages import ROOT

from .test_both_backends import serve, until
from .test_saved import assert_same

Raft = runpy.run_path(str(ROOT / "examples/protocols/raft.py"))["Raft"]


class Primary(Node):
    """The others forward requests to m2, which answers the client itself."""

    values = persistent({})

    def on_request(self, request: Any) -> None:
        self.send("m2", "forward", request=request)

    def on_forward(self, sender: str, request: Any) -> None:
        self.reply(request, request.apply(self.values))


class Ring(Node):
    def on_start(self) -> None:
        self.next = self.members[(self.members.index(self.name) + 1) % len(self.members)]
        self.send(self.next, "token", best=self.name)

    def on_token(self, sender: str, best: str) -> None:
        if best == self.name:
            self.announce("leader", 1)
        elif best > self.name:
            self.send(self.next, "token", best=best)


class Backends:
    backend: Any

    def test_raft_survives_every_kind_of_fault(self) -> None:
        with Experiment(Raft, backend=self.backend, rtt_ms=20, clients=["m1", "m2"]) as x:
            assert serve(x) > 19
            x.pause(old := until(x, lambda: x.leader))
            x.wait_for("election", timeout=30)
            serve(x)
            x.resume()
            x.kill(x.members)
            x.slow_disk(x.members, ms=15)
            x.partition("m3")
            x.restart()
            assert serve(x) > 19 + 2 * 15  # the leader syncs before it sends
            x.wait_for("commit")
        assert f"pause {old}" in set(x.elections().cause)
        assert {"append", "vote"} <= set(x.messages().type)
        assert len(x.outages(min_ms=100 if self.backend == "ray" else None)) >= 2 and x.check()
        assert_same(pickle.loads(pickle.dumps(x)), x)

    def test_only_persistent_fields_survive_a_kill(self) -> None:
        class Forgetful(Node):
            kept = persistent(0)
            lost = 0

            def on_request(self, request: Any) -> None:
                self.kept, self.lost = self.kept + 1, self.lost + 1
                self.decide(self.lost, self.kept)
                self.reply(request)

        with Experiment(Forgetful, backend=self.backend, replicas=1, rate=50, read_share=0) as x:
            serve(x)
            assert x.check()
            x.kill(x.leader)
            x.restart()
            serve(x)
        assert x.check().invariant == "agreement"

    def test_records_and_nested_fields_are_sent_and_recovered(self) -> None:
        kinds = Enum("kinds", "READ WRITE")

        class Stamp(NamedTuple):
            kind: Any

        @dataclass(frozen=True)
        class Entry:
            stamp: Stamp
            requests: list[Any]

        class Logs(Node):
            logs = persistent({})

            def on_request(self, request: Any) -> None:
                self.set_timer("later", 0, entry=Entry(Stamp(kinds.WRITE), [request]))

            def on_later(self, entry: Entry) -> None:
                self.send("m2", "store", entry=entry)

            def on_store(self, sender: str, entry: Entry) -> None:
                (log := self.logs.setdefault(kinds.WRITE, [])).append(entry)
                assert all(type(it) is Entry and it.stamp.kind is kinds.WRITE for it in log)
                self.decide(len(log), entry)
                self.reply(entry.requests[0])

        options: Any = {"replicas": 2, "rate": 50, "read_share": 0, "client_timeout": 0.5}
        with Experiment(Logs, backend=self.backend, **options) as x:
            x.kill("m2")
            x.restart()
            serve(x)
        assert x.check()

    def test_without_clients_the_first_messages_are_recorded_with_their_fields(self) -> None:
        with Experiment(Ring, backend=self.backend, rtt_ms=20) as x:
            assert x.leader == "m3"
            until(x, lambda: x.messages()["count"].sum() == 5)
        assert [event.text for event in x.trace().events].count("token(best='m3')") == 2 * 3
        assert x._repr_html_() and x.trace()._repr_html_()

    def test_lost_changes_are_remarked_at_a_kill_and_at_the_end(self) -> None:
        class Loses(Node):
            state, heaps, queue = persistent(None), persistent({"a": []}), persistent([2, 1])

            def on_start(self) -> None:
                if self.state is None:
                    state = self.state = {}
                    state["n"] = 1
                    heapq.heappush(self.heaps["a"], 1)
                else:
                    heapq.heapify(self.queue)

            def on_request(self, request: Any) -> None:
                self.reply(request)

        with Experiment(Loses, backend=self.backend, replicas=1, rate=50, read_share=0) as x:
            x.kill("m1")
            x.restart()
        heaps, queue, state = x.check().remarks
        assert "self.heaps" in heaps and "self.queue" in queue
        assert "self.state missed a change" in state

    def test_an_announcement_that_inspection_misses_counts(self) -> None:
        class Hidden(Node):
            method = "announce"

            def on_start(self) -> None:
                getattr(self, self.method)("Follower")
                self.set_timer("win", 0.3)

            def on_win(self) -> None:
                if self.name == "m2":
                    getattr(self, self.method)("LEADER", 1)

        with Experiment(Hidden, backend=self.backend, replicas=2) as x:
            assert x.leader == "m2"
            x.kill(x.leader)
            assert x.leader is None

    def test_a_mistake_is_raised_with_its_line(self) -> None:
        class Mistaken(Node):
            def on_request(self, request: Any) -> None:
                self.send(self.name, "helo")

        with pytest.raises(raycons.RayconsError, match=r'(?s)on_helo.*self.name, "helo"'):
            Experiment(Mistaken, backend=self.backend, replicas=1)


class TestSimulated(Backends):
    backend = "simulated"


@pytest.mark.usefixtures("ray_session")
class TestOnRay(Backends):
    backend = "ray"


def test_it_compares_with_the_built_in_raft_and_is_deterministic() -> None:
    def failover(protocol: Any, **options: Any) -> Experiment:
        x = Experiment(protocol, rtt_ms=50, read_share=0, **options)
        x.run(0.5)
        x.pause(x.leader)
        x.run(1.5)
        return x

    own, built_in = failover(Raft), failover("raft", pre_vote=False)
    assert own.summary()["p50_ms"] == pytest.approx(built_in.summary()["p50_ms"], abs=2)
    assert own.elections().first_commit_ms.max() < 1.5 * 50
    assert own.operations().equals(failover(Raft).operations())


@pytest.mark.parametrize("lost", [0, 1000])
def test_a_reply_waits_for_the_sync_and_comes_from_any_member(lost: int) -> None:
    x = Experiment(Primary, rtt_ms=10, sync_ms=20, clients=["m1"], keys=4, client_timeout=0.2)
    assert serve(x) == pytest.approx(30, abs=1)
    x.run(0.5)
    x.kill("m2", lose_writes=lost)
    x.restart()
    x.run(1)
    assert bool(x.check()) == (not lost)


@pytest.mark.slow
def test_a_write_is_never_sent_twice() -> None:
    values = []

    class Counting(Raft):
        def on_request(self, request: Any) -> None:
            if self.role == "leader":
                values.append(request.value)
            super().on_request(request)

    x = Experiment(Counting, rtt_ms=20, clients=2, read_share=0, client_timeout=0.3)
    for fault in (x.kill, x.partition, x.pause):
        fault(x.leader)
        serve(x)
        x.restart(), x.heal(), x.resume(), x.run(1)
    assert "OutcomeUnknown" in set(x.operations().error)
    assert len(values) == len(set(values))


def test_a_failed_assertion_is_a_violation() -> None:
    class Asserting(Primary):
        def on_start(self) -> None:
            assert not self.values, "restarted with data"

    x = Experiment(Asserting, rtt_ms=10)
    serve(x)
    x.kill("m2")
    x.restart()
    assert "restarted with data" in x.check().explanation and not x.check()


@pytest.mark.slow
def test_a_storm_of_messages_is_named() -> None:
    class Echo(Node):
        def on_start(self) -> None:
            self.on_ping(self.name)

        def on_ping(self, sender: str) -> None:
            self.send(self.peers, "ping")

    with pytest.raises(raycons.RayconsError, match=r"(?s)storm.*self.peers"):
        Experiment(Echo, replicas=5, rtt_ms=10).run(1)


def test_what_needs_a_built_in_protocol_is_refused() -> None:
    x = Experiment(Primary)
    for step in (x.add, lambda: x.remove(1), lambda: x.transfer(1), lambda: x.time_out(1)):
        with pytest.raises(raycons.Unsupported, match="Primary is a Node"):
            step()
    with pytest.raises(raycons.Unsupported, match="announce"):
        x.wait_for("election")
    with pytest.raises(raycons.BadArgument, match="only applies to the built-in"):
        Experiment(Primary, election_timeout_ms=100)
    with pytest.raises(raycons.BadArgument, match="Experiment"):
        raycons.start("primary", protocol=Primary)


def test_a_simulation_shows_its_running_nodes() -> None:
    x = Experiment(Primary, read_share=0)
    x.kill("m3")
    assert list(x.nodes) == ["m1", "m2"] and x.nodes["m2"].values
    with pytest.raises(raycons.Unsupported, match="only a simulation"):
        _ = pickle.loads(pickle.dumps(x)).nodes


def test_an_experiment_that_never_serves_can_be_inspected() -> None:
    class Silent(Primary):
        def on_forward(self, sender: str, request: Any) -> None:
            self.last = request

    with pytest.raises(raycons.Unavailable, match=r"\.experiment") as caught:
        Experiment(Silent)
    x = vars(caught.value)["experiment"]
    assert x.nodes["m2"].last and not x.operations().ok.any() and x._repr_html_()
    assert "forward(request=" in str(x.trace().chart())


def test_an_experiment_waits_for_a_leader_that_a_helper_announces() -> None:
    class Elector:
        def win(self, node: Node) -> None:
            node.announce("leader", 1)

    class Composed(Node):
        def on_start(self) -> None:
            self.elector = Elector()
            if self.name == "m2":
                self.set_timer("timeout", 0.2)

        def on_timeout(self) -> None:
            self.elector.win(self)

    assert Experiment(Composed).leader == "m2"


def test_roles_need_no_leader() -> None:
    class Commit(Node):
        def on_start(self) -> None:
            """There is no leader."""
            self.announce("coordinator" if self.name == "m1" else "participant")

    class Misleading(Commit):
        known = "leader"

    assert Experiment(Commit).now < 1
    assert Experiment(Misleading).leader is None


def test_the_verdict_remarks_on_rival_leaders_and_the_real_clock() -> None:
    class EveryoneWins(Node):
        def on_start(self) -> None:
            self.since = time.monotonic()
            self.announce("leader", 1)

    verdict = pickle.loads(pickle.dumps(Experiment(EveryoneWins))).check()
    assert "leader of term 1" in str(verdict) and "self.now" in str(verdict)


def test_a_field_named_leader_needs_no_election_and_a_large_field_is_not_traced() -> None:
    class Fixed(Node):
        def on_start(self) -> None:
            self.leader = "m1"
            self.announce("primary" if self.name == self.leader else "follower", 1)
            self.send(self.peers, "state", data={"log": list(range(2000))})

        def on_state(self, sender: str, data: object) -> None:
            pass

    x = Experiment(Fixed)
    x.run(0.1)
    assert x.now < 1
    assert any("data=<large dict>" in event.text for event in x.trace().events)


@pytest.mark.parametrize(
    "roles", [type("Role", (), {"leader": "leader"}), SimpleNamespace(leader="leader")]
)
def test_an_experiment_waits_for_a_leader_whose_role_is_an_attribute(roles: Any) -> None:
    class Slow(Node):
        def on_start(self) -> None:
            if self.name == "m2":
                self.set_timer("win", 0.5)

        def on_win(self) -> None:
            self.announce(roles.leader, 1)

    assert Experiment(Slow).leader == "m2"


@pytest.mark.parametrize("has_terms", [True, False])
def test_a_takeover_without_a_campaign_is_an_election(has_terms: bool) -> None:
    class Takeover(Primary):
        def on_start(self) -> None:
            self.leads = False
            self.set_timer("lead", self.members.index(self.name))

        def on_lead(self) -> None:
            self.leads = True
            self.announce("leader", int(self.name[1:]) if has_terms else 0)

        def on_request(self, request: Any) -> None:
            self.on_forward(self.name, request) if self.leads else self.refuse(request)

    with Experiment(Takeover) as x:
        x.kill("m1")
        x.run(1.1)
    (row,) = x.elections().itertuples()
    assert (row.leader, row.candidates, row.cause) == ("m2", (), "kill m1")
    assert row.failover_ms == pytest.approx(1000, abs=50)


def test_the_first_leader_without_a_campaign_is_an_election() -> None:
    with Experiment(Ring) as x:
        x.run(0.1)
    assert x.elections().leader.tolist() == [x.leader]


@pytest.mark.filterwarnings("error::UserWarning")
def test_clients_of_a_node_without_requests_are_not_dropped_silently() -> None:
    Experiment(Ring).close()
    with pytest.warns(UserWarning, match="Ring serves no requests"):
        x = Experiment(Ring, clients=1)
    assert "no client operations to check" in x.check().explanation


class Decides(Node):
    def on_start(self) -> None:
        self.decide("slot", 1)


@pytest.mark.slow
def test_a_verdict_is_true_only_if_something_was_checked() -> None:
    for x, is_checked in [
        (Experiment(Ring), False),
        (Experiment(Primary, keys=1, read_share=0), False),
        (Experiment("caspaxos", keys=1, read_share=0), False),
        (Experiment(Decides), True),
        (Experiment("raft", clients=0), True),
    ]:
        x.run(0.05)
        for verdict in x.check(), pickle.loads(pickle.dumps(x)).check():
            assert verdict.invariant == (None if is_checked else "inconclusive"), x.arguments
            assert bool(verdict) == is_checked
