"""Explanations name the cause that a test has planted."""

import pickle
import runpy
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import Any
from xml.etree import ElementTree

import msgspec
import numpy as np
import pytest

import raycons
from raycons.charts.events import Event, Kind
from raycons.lab import Experiment, Explanation, Node, load
from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.explanations import recorder, sampling
from raycons.lab.experiments.explanations.conditions import Conditions
from raycons.lab.experiments.explanations.paths import PathFinder
from raycons.lab.experiments.explanations.recorder import CauseLog, Chunk, Recording

EXAMPLES = Path(__file__).parents[3] / "examples" / "protocols"
NodeRaft = runpy.run_path(str(EXAMPLES / "raft.py"))["Raft"]
ALL = pytest.mark.parametrize("protocol", ["raft", "multipaxos", "caspaxos", NodeRaft])
WITH_A_LOG = pytest.mark.parametrize("protocol", ["raft", "multipaxos"])


def run(
    protocol: Any, fault: Callable[[Experiment], object], seconds: float = 0.3, **options: Any
) -> Experiment:
    with Experiment(protocol, **{"rtt_ms": 20, "read_share": 0, **options}) as x:
        x.run(0.05)
        fault(x)
        x.run(seconds)
    table = x.breakdown()
    assert table.index.equals(x.operations().index)
    assert np.allclose(table.sum(axis=1), x.operations().latency_ms, atol=1e-4)
    assert (table >= 0).all(axis=None)
    assert not table.unknown_ms.any(), x.explain(table.unknown_ms.idxmax())
    return x


def slowest(x: Experiment) -> Explanation:
    return x.explain(x.operations().latency_ms.idxmax())


def longest(x: Experiment) -> tuple[str, str]:
    part = max(slowest(x).parts, key=lambda part: part.duration_ms)
    return part.cause, part.description


def slow_disks(x: Experiment) -> None:
    x.slow_disk(x.members, ms=60)


def slow_links(x: Experiment) -> None:
    x.delay(x.leader, ms=30)


def pause(x: Experiment) -> None:
    x.pause(leader := x.leader)
    x.run(0.1)
    x.resume(leader)


def lose_messages(x: Experiment) -> None:
    x.cut(leader := x.leader, [it for it in x.members if it != leader])
    x.run(0.03)
    x.heal()


@pytest.mark.slow
def test_a_write_from_afar_has_the_path_of_the_paper() -> None:
    rtt_ms = {"ohio": {"paris": 90, "tokyo": 160}, "paris": {"tokyo": 220}, "tokyo": {}}
    with Experiment(rtt_ms=rtt_ms, sync_ms=30, clients=["tokyo"], election_timeout_ms=2000) as x:
        if x.placement().set_index("member").label[x.leader] != "ohio":
            x.transfer("ohio")
        x.run(2)
    parts = x.explain(x.operations().index[-1]).to_pandas()
    assert parts.cause.tolist() == ["network", "network", "disk", "network", "network"]
    assert parts.duration_ms.tolist() == pytest.approx([80, 45, 30, 45, 80], abs=1)
    assert parts.description[0] == "write request, client in tokyo to ohio"
    assert parts.description[2] == "sync at paris"


@ALL
@pytest.mark.slow
def test_a_slow_disk(protocol: Any) -> None:
    x = run(protocol, slow_disks)
    assert x.breakdown().iloc[-1].idxmax() == "disk_ms"


@ALL
@pytest.mark.slow
def test_writes_wait_for_an_earlier_sync_of_a_slow_disk(protocol: Any) -> None:
    x = run(protocol, lambda x: x.slow_disk(x.members, ms=30), 0.5, clients=4)
    parts = [part for index in x.operations().index for part in x.explain(index).parts]
    waits = {it.description[:-6] for it in parts if it.cause == "queue" and it.duration_ms > 10}
    assert "earlier sync" in waits
    assert "room in the window" not in waits


@ALL
@pytest.mark.parametrize("read_share", [0, 1])
@pytest.mark.slow
def test_a_slow_link(protocol: Any, read_share: int) -> None:
    x = run(protocol, slow_links, read_share=read_share)
    assert x.breakdown().network_ms.between(80, 83).any()
    assert x.breakdown().sum().idxmax() == "network_ms"


@WITH_A_LOG
@pytest.mark.slow
def test_a_full_window(protocol: str) -> None:
    x = run(protocol, str, clients=24, rtt_ms=100, raft={"max_inflight_messages": 2})
    queued = x.explain(x.breakdown().queue_ms.idxmax())
    assert f"queue       room in the window at {x.leader}" in str(queued)
    assert x.breakdown().queue_ms.max() > 40
    assert x.breakdown().network_ms.max() < 105  # the round trips of others are not its own


class Batches(Node):
    def on_start(self) -> None:
        self.waiting: list[Any] = []
        self.set_timer("flush", 0.004)

    def on_request(self, request: Any) -> None:
        self.waiting.append(request)

    def on_flush(self) -> None:
        self.send(self.peers[0], "copy", requests=self.waiting)
        self.on_start()

    def on_copy(self, sender: str, requests: list[Any]) -> None:
        self.send(sender, "copied", requests=requests)

    def on_copied(self, sender: str, requests: list[Any]) -> None:
        for request in requests:
            self.reply(request)


def test_a_timer_that_spaces_messages_is_no_full_window() -> None:
    text = str(slowest(run(Batches, str, 0.05, replicas=2)))
    assert "queue       next batch at m" in text
    assert "window" not in text


class OneAtATime(Node):
    def on_start(self) -> None:
        self.waiting: list[Any] = []

    def on_request(self, request: Any) -> None:
        self.waiting.append(request)
        if len(self.waiting) == 1:
            self.send(self.peers[0], "copy")

    def on_copy(self, sender: str) -> None:
        self.send(sender, "copied")

    def on_copied(self, sender: str) -> None:
        self.reply(self.waiting.pop(0))
        if self.waiting:
            self.send(sender, "copy")


def test_the_round_trips_of_earlier_operations_are_a_wait() -> None:
    x = run(OneAtATime, str, clients=4)
    last = x.breakdown().iloc[-1]
    assert (last.network_ms, last.queue_ms) == pytest.approx((20, 60), abs=2)
    assert longest(x) == ("queue", f"room in the window at {x.leader}")


@ALL
@pytest.mark.slow
def test_a_pause(protocol: Any) -> None:
    cause, text = longest(run(protocol, pause))
    assert (cause, text[3:]) == ("queue", "is paused")


@ALL
@pytest.mark.slow
def test_a_lost_message(protocol: Any) -> None:
    cause, text = longest(run(protocol, lose_messages, 0.5))
    assert cause == "timeout"
    assert text.startswith("retry after")


@pytest.mark.parametrize("protocol", ["raft", "multipaxos", NodeRaft])
@pytest.mark.slow
def test_an_election(protocol: Any) -> None:
    x = run(protocol, lambda x: x.pause(x.leader), 1.0, read_share=1)
    assert longest(x) == ("timeout", f"election timeout at {x.leader}")


@WITH_A_LOG
@pytest.mark.parametrize(
    ("step", "expected"),
    [
        (lambda x: x.transfer("m2"), "transfer of the leadership to {}"),
        (lambda x: x.kill(x.leader), "{} notices the loss of the leader"),
    ],
)
@pytest.mark.slow
def test_no_election_timeout_is_named_if_none_expired(
    protocol: str, step: Callable[[Experiment], object], expected: str
) -> None:
    x = run(protocol, step, clients=2)
    assert expected.format(x.leader) in [part.description for part in slowest(x).parts]


def test_an_operation_that_begins_in_a_pre_vote_waits_for_no_timeout() -> None:
    roles = enumerate(["follower", "pre-candidate", "candidate", "leader"])
    conditions = Conditions([Event(at_s, "m2", Kind.ROLE, role) for at_s, role in roles], {})
    assert next(conditions.election(0.5, 4)) == (0.5, "election timeout at m2")
    assert next(conditions.election(1.5, 4)) == (1.5, "election of m2")


@pytest.mark.slow
def test_an_election_that_ends_while_the_retry_is_on_its_way() -> None:
    regions = [("ohio", "paris", 90), ("ohio", "tokyo", 130), ("paris", "tokyo", 220)]
    with Experiment("multipaxos", rtt_ms=regions, clients=["ohio", "tokyo"], sync_ms=3) as x:
        x.run(1)
        x.kill(x.leader)
        x.run(1)
    parts = {part.description: part.duration_ms for part in slowest(x).parts}
    assert parts["election of paris"] > 300
    assert parts["write request, client in tokyo to paris"] == pytest.approx(110, abs=1)


@ALL
@pytest.mark.parametrize("read_share", [0, 0.5])
@pytest.mark.slow
def test_a_slow_follower_that_no_quorum_needs_is_never_blamed(
    protocol: Any, read_share: float
) -> None:
    for seed in range(2):
        with Experiment(
            protocol, rtt_ms=10, clients=["m1"] * 3, read_share=read_share, seed=seed
        ) as x:
            slow = next(it for it in ("m3", "m2") if it != x.leader)
            x.slow_disk(slow, ms=37)
            x.delay(slow, ms=23)
            x.run(0.3)
        assert len(x.operations()) > 20
        for index in x.operations().index:
            assert not any(slow in part.description for part in x.explain(index).parts)


@pytest.mark.slow
def test_separate_roles_and_a_class() -> None:
    x = run("multipaxos", str, roles="2,3,2,2", clients=2)
    assert x.breakdown().network_ms.median() == pytest.approx(50, abs=3)

    class Counter:
        count = 0

        def add(self) -> None:
            self.count += 1

    x = run("raft", slow_disks, state_machine=Counter, calls=lambda _: ("add",), read_share=None)
    assert x.breakdown().iloc[-1].idxmax() == "disk_ms"


@pytest.mark.slow
def test_clients_that_share_a_connection_at_a_rate() -> None:
    x = run("raft", str, clients=8, connections=1, rate=1000, read_share=0.5)
    assert x.breakdown().network_ms.between(20, 24).all()


@ALL
@pytest.mark.parametrize(
    ("fault", "cause", "words"),
    [
        (lambda x, others: x.kill(others), "timeout", "(down)"),
        (lambda x, others: x.pause(others), "queue", "(paused)"),
        (lambda x, others: x.cut(x.leader, others), "timeout", "(cut)"),
        (lambda x, others: x.slow_disk(x.members, ms=5000), "disk", "sync at"),
    ],
)
@pytest.mark.slow
def test_an_unanswered_operation_shows_what_it_waits_for(
    protocol: Any, fault: Any, cause: str, words: str
) -> None:
    x = run(protocol, lambda x: fault(x, [it for it in x.members if it != x.leader]), 0.14)
    explanation = x.explain(x.operations().index[-1])
    assert explanation.error == "Pending"
    assert explanation.parts[-1].cause == cause
    assert explanation.parts[-1].description.startswith("still waiting for")
    assert words in explanation.parts[-1].description


def test_an_operation_that_timed_out_shows_what_it_waited_for() -> None:
    x = run("raft", lambda x: x.kill(x.followers), client_timeout=0.1)
    failed = x.explain(x.operations().ok.idxmin())
    assert failed.parts[-1].description.startswith("gave up waiting for append")


def test_a_saved_experiment_has_the_same_explanations(tmp_path: Path) -> None:
    x = run("raft", pause, clients=2)
    x.save(tmp_path / "x.raycons")
    for copy in (load(tmp_path / "x.raycons"), pickle.loads(pickle.dumps(x))):
        assert copy.breakdown().equals(x.breakdown())
        assert slowest(copy) == slowest(x)


def test_a_file_without_causes_has_only_unknown_time() -> None:
    x = load(Path(__file__).with_name("format-1.raycons"))
    assert np.allclose(x.breakdown().unknown_ms, x.operations().latency_ms)


def test_explaining_does_not_end_the_recording() -> None:
    with Experiment(rtt_ms=20) as x:
        x.run(0.05)
        first = x.explain(0)
        x.run(0.1)
        assert x.explain(0) == first
        assert not x.breakdown().unknown_ms.any()


@pytest.mark.slow
@pytest.mark.parametrize("operation", [-1, 10**6, 0.5, "0", None, True])
def test_an_unknown_operation_is_refused(operation: Any) -> None:
    with pytest.raises(raycons.BadArgument, match=r"an index of operations\(\), from 0 to"):
        run("raft", str, 0.01).explain(operation)


def test_files(tmp_path: Path) -> None:
    explanation = slowest(run("raft", pause))
    for name in ("a.html", "a.svg", "a.txt"):
        explanation.save(tmp_path / name)
        assert "is paused" in (tmp_path / name).read_text()
    assert "light-dark" not in (tmp_path / "a.svg").read_text()
    bars = ElementTree.parse(tmp_path / "a.svg").findall("{*}rect[@class='queue']")
    assert max(float(bar.attrib["width"]) for bar in bars) > 400
    with pytest.raises(raycons.BadArgument, match="must end in"):
        explanation.save(tmp_path / "a.doc")


# --- what only happens on Ray, with the records of a simulation -----------------------------------


def totals(x: Experiment, recording: Recording) -> list[dict[str, float]]:
    finder, found = PathFinder(recording, Conditions([], {})), []
    for _, call in x._listed_calls(x._backend.now):
        sums: dict[str, float] = {}
        for part in finder.parts(call, call.end_s, "client"):
            assert part.duration_ms > 0
            sums[part.cause] = sums.get(part.cause, 0.0) + part.duration_ms
        assert sum(sums.values()) == pytest.approx(1e3 * (call.end_s - call.start_s))
        found.append(sums)
    return found


@pytest.mark.slow
def test_wrong_clocks_move_no_time_to_other_causes() -> None:
    x = run("raft", str, sync_ms=5, rtt_ms=2, clients=2, read_share=0.3)
    recording = x._backend.recording()
    expected = totals(x, recording)
    recording.offsets_s = {1: 0.02, 2: -0.015, 3: 0.004}
    assert totals(x, recording) == [pytest.approx(it, abs=1e-3) for it in expected]


def test_what_a_member_has_not_reported_is_unknown() -> None:
    x = run("raft", str, sync_ms=5)
    recording = x._backend.recording()
    for follower in x.followers:
        del recording.chunks[int(follower[1:])]
    for sums in totals(x, recording):
        assert sums.keys() == {"network", "unknown"}
        assert sums["unknown"] == pytest.approx(25, abs=2)


def test_a_heartbeat_in_the_same_turn_is_not_the_cause() -> None:
    client, leader, slow, fast = (
        (recorder.BEGAN, 0, 0, 0.0),
        (recorder.SENT, 0, 1, (1, "write request", 1)),
        (recorder.RECEIVED, 22, 1, (2, "reply", 1)),
        (recorder.ENDED, 22, 0, 0.0),
    ), (
        (recorder.RECEIVED, 1, -1, (1, "write request", 1)),
        (recorder.TURN, 1, 0, None),
        (recorder.SENT, 1, 3, (3, "append", None)),
        (recorder.TIMER, 2, 0, None),
        (recorder.TURN, 2, 0, None),
        (recorder.SENT, 2, 2, (4, "ping", None)),
        (recorder.RECEIVED, 21, 2, (5, "pong", None)),
        (recorder.RECEIVED, 21, 3, (6, "ack", None)),
        (recorder.TURN, 21, 0, None),
        (recorder.SENT, 21, -1, (2, "reply", 1)),
    ), (
        (recorder.RECEIVED, 11, 1, (4, "ping", None)),
        (recorder.SENT, 11, 1, (5, "pong", None)),
    ), (
        (recorder.RECEIVED, 11, 1, (3, "append", None)),
        (recorder.SENT, 11, 1, (6, "ack", None)),
    )  # fmt: skip
    chunks = {
        process: [
            msgspec.msgpack.encode([it for a, ms, *rest in log for it in (a, ms / 1e3, *rest)])
        ]
        for process, log in {-1: client, 1: leader, 2: slow, 3: fast}.items()
    }
    finder = PathFinder(Recording(chunks), Conditions([], {}))
    parts = finder.parts(Call(0, 0.0, "put", "key", end_s=0.022), 0.022, "client")
    assert [part.description for part in parts[1:3]] == ["append, m1 to m3", "ack, m3 to m1"]


@pytest.mark.slow
def test_sampling_keeps_the_slowest(monkeypatch: pytest.MonkeyPatch) -> None:
    now, chunks = [0.0], {}
    x = run("raft", pause, 0.5, rtt_ms=1)
    for process, whole in x._backend.recording().chunks.items():
        log = CauseLog(lambda: now[0], lambda identity: identity)
        items = [item for chunk in whole for item in msgspec.msgpack.decode(chunk)]
        for place in range(0, len(items), recorder.FIELDS):
            action, now[0], peer, subject = items[place : place + recorder.FIELDS]
            is_message = action in (recorder.SENT, recorder.RECEIVED)
            (log.message if is_message else log.add)(action, peer, subject)
        chunks[process], now[0] = log.take(), 0.0
    monkeypatch.setattr(sampling, "MAX_BYTES", 0)
    monkeypatch.setattr(sampling, "SLOWEST", 2)  # one is the first write, before time 0
    monkeypatch.setattr(sampling, "TYPICAL", 1)
    sampler = sampling.Sampler()
    for process, each in chunks.items():
        sampler.add(process, [Chunk(*chunk) for chunk in each])
    sampler.thin(x._backend.calls(x._backend.now), x._backend.now)
    sampled, complete = totals(x, sampler.recording()), totals(x, x._backend.recording())
    kept = [index for index, sums in enumerate(sampled) if "unknown" not in sums]
    assert x.operations().latency_ms.idxmax() in kept
    assert len(kept) < len(sampled) / 2
    assert all(sampled[index] == pytest.approx(complete[index]) for index in kept)


@pytest.mark.parametrize(
    "protocol",
    [
        "raft",
        NodeRaft,
        *(pytest.param(it, marks=pytest.mark.long) for it in ("multipaxos", "caspaxos")),
    ],
)
def test_ray_names_the_same_main_causes(ray_session: None, protocol: Any) -> None:
    def slow_disks(x: Experiment) -> None:
        x.slow_disk(x.members, ms=100)
        x.run(0.6)
        x.heal()

    def slow_links(x: Experiment) -> None:
        x.delay(x.leader, ms=50)
        x.run(0.4)
        x.heal()

    def main_causes(backend: Any) -> list[str]:
        timing = {"election_timeout_ms": 2000} if protocol in ("raft", "multipaxos") else {}
        periods = []
        with Experiment(protocol, backend=backend, rtt_ms=20, read_share=0, **timing) as x:
            for fault in (slow_disks, slow_links, pause):
                x.run(0.2)
                start_s = x.now
                fault(x)
                periods.append((start_s, x.now))
            x.run(0.2)
        operations, table = x.operations(), x.breakdown()
        assert np.allclose(table.sum(axis=1), operations.latency_ms, atol=1e-4)
        assert table.unknown_ms.sum() < 0.05 * operations.latency_ms.sum()
        operations, table = operations[is_slow := operations.latency_ms > 70], table[is_slow]
        ends_s = operations.start_s + operations.latency_ms / 1e3
        return [table[(ends_s > a) & (operations.start_s < b)].sum().idxmax() for a, b in periods]

    assert main_causes("ray") == main_causes("simulated") == ["disk_ms", "network_ms", "queue_ms"]


@pytest.mark.long
@ALL
def test_random_faults_leave_every_operation_explained(protocol: Any) -> None:
    for seed in range(8):
        random = Random(seed)
        load = random.choice([{}, {"connections": 1}, {"rate": 100}, {"keys": 1}])

        def faults(x: Experiment, random: Random = random) -> None:
            for _ in range(4):
                member = random.choice(x.members)
                other = random.choice([it for it in x.members if it != member])
                fault, undo = random.choice([
                    (x.kill, x.restart), (x.pause, x.resume), (x.partition, x.heal),
                    (partial(x.cut, other, loss=0.3), x.heal),
                    (partial(x.slow_disk, ms=70), x.heal),
                ])  # fmt: skip
                fault(member)
                x.run(random.uniform(0.01, 0.5))
                undo(member)
                x.run(random.uniform(0.01, 0.2))

        options = {"seed": seed, "clients": 3, "read_share": 0.4, "client_timeout": 0.6}
        run(protocol, faults, jitter_ms=3, **load, **options)
