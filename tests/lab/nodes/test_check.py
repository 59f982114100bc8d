"""`check` finds the bugs of a user's own protocol, explains them, and passes correct ones."""

import heapq
import linecache
import random
import statistics

import pytest

from raycons.errors import BadArgument
from raycons.lab import Experiment, Node, NodeError, Scenario, check, persistent
from raycons.lab.checking.nodes import history, search
from raycons.lab.checking.nodes.search import NodeSearch
from raycons.lab.nodes.host import Reply
from tests.lab.nodes.bugs import ABD_BUGS, BUGS, PAXOS_BUGS, RAFT_BUGS, buggy, example
from tests.work import counted_calls

CLASSIC = [bug for bug in RAFT_BUGS if bug != "stale ack counts"]


class Server(Node):
    replicas = 1
    values = persistent({})

    def on_request(self, request):
        self.reply(request, request.apply(self.values))


class Forgetful(Server):
    values = {}  # noqa: RUF012


def shortest(protocol, **options):
    return check(protocol, **options).violations[0]


def assert_program_fails(found, protocol):
    names = {protocol.__name__: protocol}
    linecache.cache["pasted.py"] = (0, None, found.program.splitlines(True), "pasted.py")
    with pytest.raises(AssertionError) as caught:
        exec(compile(found.program, "pasted.py", "exec"), names)
    assert found.explanation in str(caught.value)
    assert names["x"].check().explanation == found.explanation


@pytest.mark.slow
def test_a_counterexample_shows_each_step_with_its_changes():
    found = shortest(Forgetful)
    assert found.invariant == "linearizability"
    assert "get#2(x) returned None" in found.explanation
    assert "2. m1 crashes and restarts\n       values: {'x': 'a'} -> {}\n  3. m1" in str(found)
    assert "image/svg" in found._repr_html_()


@pytest.mark.slow
def test_a_pasted_counterexample_fails_until_the_bug_is_fixed():
    protocol = buggy("term not persistent")
    found = shortest(protocol, seeds=10)
    assert "─▶" in str(found)
    assert_program_fails(found, protocol)
    exec(found.program, {"Raft": example("Raft")})


@pytest.mark.slow
def test_a_forwarded_request_can_arrive_twice():
    class Forwards(Server):
        replicas = 2

        def on_request(self, request):
            self.send("m1", "forward", request=request)

        def on_forward(self, sender, request):
            super().on_request(request)

    assert " again\n" in str(shortest(Forwards))


@pytest.mark.slow
def test_a_refused_request_must_have_no_effect():
    class Lies(Server):
        def on_request(self, request):
            if request.op != "get":
                self.refuse(request)
            super().on_request(request)

    assert shortest(Lies, liveness=False).invariant == "linearizability"


@pytest.mark.slow
def test_more_keys_reveal_a_server_that_ignores_them():
    class OneKey(Server):
        def on_request(self, request):
            super().on_request(request._replace(key="x"))

    assert check(OneKey, seeds=6)
    assert not check(OneKey, seeds=6, keys=2)


@pytest.mark.slow
def test_an_assertion_sees_reordered_messages():
    class Ordered(Server):
        last = 0

        def on_request(self, request):
            super().on_request(request)
            self.send("m1", "note", number=request.id)

        def on_note(self, sender, number):
            assert number >= self.last
            self.last = number

    found = shortest(Ordered)
    assert (found.invariant, len(found._steps)) == ("assertion", 4)
    assert found.explanation.endswith("in on_note\n    assert number >= self.last")
    assert_program_fails(found, Ordered)


@pytest.mark.slow
def test_an_exception_comes_with_its_seed_and_steps():
    class Careless(Server):
        def on_request(self, request):
            self.reply(request, self.values[request.key])

    text = str(shortest(Careless, first_seed=7))
    assert "KeyError: 'x'" in text and "seed=7" in text and "1. m1 receives" in text


def test_a_failed_start_needs_no_steps():
    class Broken(Node):
        def on_start(self):
            self.term += 1

    assert "self.term += 1\n\nNo steps" in str(shortest(Broken))


@pytest.mark.slow
def test_a_counterexample_keeps_the_times_that_matter():
    class Expires(Server):
        def on_request(self, request):
            assert self.now < 0.5
            super().on_request(request)

    found = shortest(Expires)
    assert found.program.count("advance_to") == len(found._steps) == 1
    assert_program_fails(found, Expires)


class Dictator(Node):
    def on_start(self):
        if self.name == "m1":
            self.send(self.peers, "order", value=1)

    def on_order(self, sender, value):
        self.decide(0, value)


@pytest.mark.slow
def test_a_protocol_without_clients_must_agree_and_survive_lost_messages():
    class Retries(Dictator):
        def on_start(self):
            super().on_start()
            self.due = self.now + 60
            self.set_timer("retry", 60)

        def on_retry(self):
            assert self.now >= self.due
            self.on_start()

    class Disobeys(Retries):
        def on_order(self, sender, value):
            self.decide(0, self.name)

    assert "No member called decide" in shortest(Dictator).explanation
    assert check(Retries, seeds=12)
    assert shortest(Disobeys).invariant == "agreement"


def test_progress_includes_writes():
    class ReadOnly(Server):
        def on_request(self, request):
            if request.op == "get":
                self.reply(request)

    found = shortest(ReadOnly)
    assert found.explanation.startswith("No append succeeded in 10 s")
    assert_program_fails(found, ReadOnly)
    result = check(ReadOnly, seeds=2, liveness=False)
    assert result and result.unrecovered == [0, 1]


def test_progress_includes_puts():
    class NoPuts(Server):
        def on_request(self, request):
            if request.op != "put":
                super().on_request(request)

    assert shortest(NoPuts, seeds=1).explanation.startswith("No put")


def test_a_class_that_does_nothing_does_not_pass():
    assert str(check(Node, seeds=2, liveness=False)).startswith("Inconclusive")


def test_a_returned_result_and_an_unsaved_change_are_errors():
    class Returns(Server):
        def on_request(self, request):
            return request.apply(self.values)

    class Heap(Server):
        heap = persistent([0])

        def on_start(self):
            heapq.heapreplace(self.heap, 1)

    for protocol, message in (Returns, r"call self\.reply"), (Heap, "cannot be saved"):
        with pytest.raises(NodeError, match=message):
            check(protocol, seeds=20)


def test_a_misused_interface_raises_with_the_line_and_the_steps():
    class Typo(Server):
        def on_request(self, request):
            self.send("m1", "copy")

    with pytest.raises(NodeError, match=r'(?s)no handler.*"m1", "copy".*1\. m1 .*first_seed=0'):
        check(Typo)


@pytest.mark.parametrize("copies", [1, 2])
@pytest.mark.parametrize("trigger", ["on_request", "on_start"])
def test_a_storm_names_the_line_that_sends(copies, trigger, monkeypatch):
    class Echo(Server):
        def on_ping(self, sender=None):
            self.send(self.members * copies, "ping")

    setattr(Echo, trigger, Echo.on_ping)
    monkeypatch.setattr(search, "SHRINK_BUDGET", 3000)
    with pytest.raises(NodeError, match=r"(?s)storm of messages.*members \* copies"):
        check(Echo, seeds=20)


def test_a_run_that_does_not_replay_names_the_cause():
    class Dice(Server):
        def on_request(self, request):
            self.decide(0, random.random())

    assert "on_request uses random" in str(check(Dice))


def test_an_undecided_history_is_no_pass(monkeypatch):
    monkeypatch.setattr(history, "CHECKER_BUDGET", 0)
    monkeypatch.setattr(history.History, "_has_obvious_order", lambda self: False)
    result = check(Server, seeds=1)
    assert not result and result.undecided == [0]


@pytest.mark.parametrize("options", [{"rtt_ms": 1}, {"replicas": 0}, {"keys": 0}, {"liveness": 3}])
def test_bad_options_are_rejected(options):
    with pytest.raises(BadArgument, match=next(iter(options))):
        check(Server, **options)


def test_a_scenario_rejects_unknown_names():
    x = Scenario(Dictator)
    assert "<img" not in x._repr_html_()
    for arguments in ("m1", "m9", "order"), ("m1", "m2", "odrer"):
        with pytest.raises(BadArgument):
            x.deliver(*arguments)


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
@pytest.mark.parametrize(
    "seeds", [12, pytest.param(10_000, marks=[pytest.mark.long, pytest.mark.timeout(3600)])]
)
def test_the_examples_are_correct(name, seeds):
    result = check(example(name), seeds=seeds, strict=True)
    assert result, result
    assert all(count for what, count in result.exercised.items() if what != "decided slots")


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
def test_the_examples_serve_every_client_after_a_kill(name):
    with Experiment(example(name), rtt_ms=20, clients=3) as x:
        x.run(1)
        x.kill(x.leader or "m3")
        x.run(8)
    served = x.operations().query("ok and start_s > 1")
    assert x.check() and served.client.nunique() == 3


@pytest.mark.slow
@pytest.mark.parametrize("bug", CLASSIC)
def test_a_classic_bug_is_found_early(bug):
    runs = map(NodeSearch(buggy(bug), {}).run, range(300))
    assert any(run.violation for run in runs)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_classic_bugs_have_short_counterexamples():
    lengths = []
    for protocol in map(buggy, CLASSIC):
        found = shortest(protocol, first_seed=1_000_000)
        assert_program_fails(found, protocol)
        lengths.append(len(found._steps))
    assert statistics.median(lengths) <= 15


@pytest.mark.long
@pytest.mark.parametrize("bug", [*PAXOS_BUGS, *ABD_BUGS, "stale ack counts"])
def test_rarer_bugs_are_found(bug):
    runs = map(NodeSearch(buggy(bug), {}).run, range(NodeSearch.default_seeds))
    assert any(run.violation for run in runs)


@pytest.mark.slow
@pytest.mark.parametrize("is_buggy", [True, False])
def test_a_stale_acknowledgment_is_a_real_bug(is_buggy):
    x = Scenario(buggy("stale ack counts") if is_buggy else example("Raft"), replicas=5)

    def lead(leader, *voters):
        for _ in range(3):
            x.fire(leader, "election_timeout")
            for voter in voters:
                x.deliver(leader, voter, "request_vote")
                x.deliver(voter, leader, "vote")
        x.request(leader, "append")

    def replicate(leader, *followers):
        for follower in followers:
            x.deliver(leader, follower, "append")
            x.deliver(follower, leader, "appended")

    lead("m1", "m2", "m3")
    x.request("m1", "append")
    x.deliver("m1", "m2", "append")
    lead("m3", "m4", "m5")
    replicate("m3", "m1", "m2", "m4", "m5")
    lead("m1", "m2", "m3")
    replicate("m1", "m3")
    x.deliver("m2", "m1", "appended", 1)
    lead("m5", "m4", "m2")
    replicate("m5", "m4", "m2")
    assert x.check().invariant == ("agreement" if is_buggy else None)


@pytest.mark.usefixtures("ray_session")
def test_parallel_gives_the_same_result():
    protocol = buggy("term not persistent")
    assert str(check(protocol, parallel=2)) == str(check(protocol))


@pytest.mark.slow
def test_the_shortcut_accepts_only_linearizable_histories():
    outcomes = set()
    for draw in map(random.Random, range(1500)):
        run = history.History()
        for step in range(10):
            if not run.requests or draw.random() < 0.45:
                run.begin(draw.choice(["get", "get", "put", "append"]), draw.choice("xxxy"), step)
                continue
            request = draw.choice(list(run.requests.values()))
            result = draw.choice([None, None, "", "a", "a", "b", "c", "ab", "ba", "aa"])
            run.end(Reply(request.id, None if request.value else result, draw.random() < 0.1), step)
        is_obvious, run._has_obvious_order = run._has_obvious_order(), lambda: False
        outcomes.add((is_obvious, is_obvious and run.anomaly()))
    assert outcomes == {(True, None), (False, False)}


@pytest.mark.slow
def test_a_step_takes_few_calls():
    runs = map(NodeSearch(example("Raft"), {}).run, range(13))
    next(runs)  # with the trial runs
    with counted_calls() as calls:
        steps = sum(n for run in runs for name, n in run.exercised.items() if "calls" in name)
    assert calls.count / steps < 90
