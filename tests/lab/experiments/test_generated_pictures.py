"""The pictures of generated experiments say what their tables say."""

import math
import re
from random import Random
from xml.etree import ElementTree

import pytest

from raycons.lab import Experiment
from raycons.lab.experiments import simulated
from raycons.lab.experiments.picture import MAX_BINS, rates
from raycons.trace import Kind, animation
from raycons.trace.animation import animation_data
from raycons.trace.spans import DOWN, PAUSED, fault_periods, outages, spans
from tests.lab.experiments.test_picture import points

pytestmark = pytest.mark.slow
SEEDS = [*range(4), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(4, 40))]
States = dict[float, dict[str, str]]  # by time and member: DOWN or PAUSED


@pytest.fixture(scope="module", params=SEEDS)
def generated(request: pytest.FixtureRequest) -> tuple[Experiment, States]:
    random = Random(request.param)
    x = Experiment(
        ("raft", "multipaxos")[request.param % 2],
        rtt_ms=random.choice([20, 60]),
        clients=random.choice([1, 3]),
        rate=random.choice([None, None, 30]),
        seed=request.param,
    )
    x.run(0.4)
    states: States = {}
    faulty: dict[str, str] = {}
    for _ in range(7):
        member = random.choice([*x.members, *faulty, x.leader or "m1"])
        action = random.choice([DOWN, PAUSED, "partition", "heal", "slow"])
        if action == "partition":
            x.partition(member)
        elif action == "heal":
            x.heal()
        elif member in faulty:
            (x.restart if faulty.pop(member) == DOWN else x.resume)(member)
        elif action == "slow":
            x.slow_disk(member, ms=15)
        else:
            (x.kill if action == DOWN else x.pause)(member)
            faulty[member] = action
        x.run(0.45)
        states[x.now - 0.2] = dict(faulty)
    return x, states


def test_members_are_down_and_paused_when_the_steps_say_so(
    generated: tuple[Experiment, States],
) -> None:
    x, states = generated
    whole = x.trace()
    for at_s, expected in states.items():
        for trace in (whole, whole[at_s - 0.1 : at_s + 0.1]):
            roles = spans(trace.events, trace.members, trace.end_s)
            drawn = [(it, it.role) for it in roles if it.role == DOWN]
            drawn += [(it, it.text) for it in outages(trace.events, trace.end_s)]
            now = {it.member: text for it, text in drawn if it.begin_s < at_s < it.end_s}
            assert {name: text for name, text in now.items() if text in (DOWN, PAUSED)} == expected
            shaded = fault_periods(trace).get("outage", [])
            assert any(a < at_s < b for a, b in shaded) == bool(now)


def test_a_slice_has_the_elections_that_begin_in_it(generated: tuple[Experiment, States]) -> None:
    x, states = generated
    trace, table = x.trace(), x.elections()
    for begin_s in (0.0, *states, *(table.start_s + 0.001)):
        part, rows = trace[begin_s:], table[table.start_s >= begin_s]
        assert [it.term for it in part.elections] == list(map(str, rows.term))
        assert [it.began_s for it in part.elections] == pytest.approx(rows.start_s.tolist())
        assert f"{begin_s:.3f}" not in re.findall(r"(\S+) s .*\(elected\)", str(part))


def test_each_operation_is_a_point(generated: tuple[Experiment, States]) -> None:
    x, _ = generated
    svg, table = x._picture().svg, x.operations()
    done = table[table.ok & (table.kind == "write")]
    xs, ys = zip(*points(svg, "write"), strict=True)
    assert xs == pytest.approx((800 * done.start_s / x.now).tolist(), abs=0.06)
    assert [y for _, y in sorted(zip(done.latency_ms, ys, strict=True))] == sorted(ys)[::-1]
    assert len(points(svg, "failed") + points(svg, "waiting")) == sum(~table.ok)
    assert len(points(svg, "read")) == table.ok.sum() - len(done)


def test_throughput_stops_in_outages_and_adds_up(generated: tuple[Experiment, States]) -> None:
    x, _ = generated
    picture, bin_s, table = x._picture(), x.now / MAX_BINS, x.operations()
    values = rates(picture.operations, x.now, picture.outages)
    stops, ends_s = x.outages(), (table.start_s + table.latency_ms / 1e3)[table.ok]
    for start_s, ms in zip(stops.start_s, stops.duration_ms, strict=True):
        end_s = start_s + ms / 1e3
        if not ends_s.between(start_s + 1e-6, end_s - 1e-6).any():  # reads can succeed
            assert not any(values[math.ceil(start_s / bin_s) : int(end_s / bin_s)])
    cut_short = 4 * (len(stops) + 1)  # the last operations before an outage, or the end
    assert table.ok.sum() - cut_short <= sum(values) * bin_s <= table.ok.sum() + 0.01


def test_the_player_has_the_votes_of_each_winner(
    generated: tuple[Experiment, States], monkeypatch: pytest.MonkeyPatch
) -> None:
    x, _ = generated
    monkeypatch.setattr(animation, "MAX_MESSAGES", 2)
    monkeypatch.setattr(animation, "QUIET_MESSAGES", 1)
    scene, won = animation_data(x.trace()), x.elections().dropna(subset="leader")
    arrived = {(to, text) for *_, to, text, fate in scene["messages"] if fate != "lost"}
    for term, leader in zip(won.term, won.leader, strict=True):
        number = scene["members"].index(leader)
        assert arrived & {(number, f"vote in term {term}"), (number, f"promise {term}")}
    assert scene["knots"][-1] == [1, x.now]


def test_steady_writes_on_a_long_link_have_no_gaps() -> None:
    regions = {"ohio": {"paris": 90, "tokyo": 130}, "paris": {"tokyo": 220}}
    x = Experiment(rtt_ms=regions, clients=["ohio", "tokyo"], election_timeout_ms=1000)
    x.transfer("ohio")
    x.run(2)
    x.kill("ohio")
    x.run(3)
    picture = x._picture()
    values = rates(picture.operations, x.now, picture.outages)
    assert not any(values[92:112]) and min(values[116:]) > 2  # writes resume at 2.85 s


def test_a_removal_is_no_crash_but_an_earlier_kill_is() -> None:
    x = Experiment(rtt_ms=20, replicas=5)
    x.remove(leader := x.leader)
    x.run(0.5)
    x.kill(killed := x.followers[0])
    x.remove(killed)
    ends = [(e.actor, e.words) for e in x.trace().events if e.kind is Kind.CRASHED]
    assert ends == [(leader, "removed"), (killed, "crashed"), (killed, "removed")]


def test_a_member_that_resumes_in_a_partition_is_no_longer_paused() -> None:
    x = Experiment(rtt_ms=20)
    for step in (x.pause, x.partition, x.resume, x.heal):
        step("m1")
        x.run(0.1)
    found = [(it.text, round(it.end_s, 3)) for it in outages(x.trace().events, x.now)]
    assert found == [(PAUSED, 0.2), ("cut off from m2, m3", 0.3)]


def test_the_chart_has_the_whole_election_on_a_long_link(monkeypatch: pytest.MonkeyPatch) -> None:
    # The members have used up their sample of messages long before the election.
    monkeypatch.setitem(simulated.SimulatedBackend.__init__.__kwdefaults__, "traced_messages", 3)
    x = Experiment(rtt_ms=100, election_timeout_ms=1000)
    for _ in range(150):
        x.run(0.06)
    x.pause(x.leader)
    x.run(3)
    chart = x.trace().chart()
    assert chart.title == "Messages around faults and elections"
    for text in ("would you vote in term 2?", "would vote in term 2", ": vote in term 2"):
        assert f"{text}\n" in str(chart)


def test_slow_disks_and_links_are_shaded_until_they_heal() -> None:
    x = Experiment(rtt_ms=20)
    x.slow_disk("m1", ms=30)
    x.run(0.1)
    x.delay("m2", "m3", ms=10)
    x.run(0.1)
    x.heal()
    x.run(0.2)
    picture = ElementTree.fromstring(x._picture().svg)
    bands = picture.find("*[@class='slowdown']").attrib["d"]
    assert sorted(re.findall(r"M(\S+) \d+H([\d.]+)", bands)) == [
        ("0.0", "400.0"),
        ("200.0", "400.0"),
    ]
    assert picture.find("*[@class='outage']") is None
    timeline, scene = x.trace().timeline(), animation_data(x.trace())
    assert all(f'class="{style}"' in timeline for style in ("slow-disk", "slow-link"))
    assert "m1: sync, 0.0" in timeline
    told = " ".join(words for _, words in scene["events"] + scene["io"])
    for words in ("m1: disk: 30 ms slower", "m2 ↔ m3 10 ms delay", "write request", "synced"):
        assert words in told
