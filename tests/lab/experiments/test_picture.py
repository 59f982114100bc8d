"""The pictures of an experiment agree with its tables."""

import re
from itertools import combinations
from pathlib import Path
from xml.etree import ElementTree

import pandas as pd
import pytest

from raycons.lab import Experiment
from raycons.lab.experiments.picture import MAX_POINTS, OperationRow, Picture, rates, sample
from raycons.trace import Event, Kind, Trace, simulate
from raycons.trace.logs import decode_runs
from raycons.trace.spans import spans
from tests.charts.test_saving import assert_is_plain


def write(start_s: float, end_s: float, *, ok: bool = True) -> OperationRow:
    return OperationRow(0, "write", start_s, 1e3 * (end_s - start_s), ok, None)


@pytest.mark.parametrize(("period_s", "latency_s"), [(0.021, 0.021), (0.1, 0.001)])
def test_a_steady_client_has_no_peaks(period_s: float, latency_s: float) -> None:
    operations = [write(n * period_s, n * period_s + latency_s) for n in range(100)]
    steady = rates(operations, 101 * period_s)[2:190]
    assert steady == pytest.approx([1 / period_s] * 188)


def test_a_client_that_slows_down_has_a_lower_rate_and_no_outages() -> None:
    fast = [write(n / 100, (n + 1) / 100) for n in range(100)]
    slow = [write(1 + n / 10, 1.1 + n / 10) for n in range(10)]
    assert rates(fast + slow, 2)[100:] == pytest.approx([10] * 100)


def test_an_outage_of_one_round_trip_is_visible() -> None:
    assert not any(rates([write(0, 1), write(1, 2), write(2, 4), write(4, 5)], 5)[120:160])


def test_the_backlog_of_an_open_loop_does_not_fill_its_outage() -> None:
    starts_s = [n / 100 for n in range(990)]
    values = rates([write(s, 9.02 if 1 < s < 9 else s + 0.02) for s in starts_s], 10)
    assert not any(values[21:180])
    assert sum(values) * 10 / len(values) == pytest.approx(990, abs=1)


def test_one_spike_does_not_flatten_the_panels() -> None:
    starts_s = [n / 100 for n in range(990)]
    operations = [write(s, 6.02 if 3 < s < 6 else s + 0.02) for s in starts_s]
    picture = ElementTree.fromstring(Picture("", Trace([], end_s=10), [], operations).svg)
    [bars] = picture.findall("*[@class='rate']")
    _, usual, *_, base = map(float, re.findall(r"V([\d.]+)", bars.attrib["d"]))
    assert base - usual > 8
    assert {"0", "50", "100", "1 s"} <= set(picture.itertext())
    assert "is cut off" in "".join(picture.itertext())


def points(svg: str, style: str) -> list[tuple[float, float]]:
    paths = ElementTree.fromstring(svg).findall(f"*[@class='points {style}']")
    found = re.findall(r"M([\d.]+) ([\d.]+)", "".join(path.attrib["d"] for path in paths))
    return [(float(x), float(y)) for x, y in found]


def test_a_rise_by_a_third_is_visible_next_to_an_outage() -> None:
    operations = [write(0, 0.238), write(1, 3), write(3, 3.317)]
    svg = Picture("", Trace([], end_s=4), [], operations).svg
    before, slowest, after = (y for _, y in points(svg, "write"))
    assert before - 10 > after > slowest


def test_a_sample_keeps_the_slowest_and_a_rare_failure() -> None:
    operations = [write(n / 1e3, n / 1e3 + 0.02 + n % 7 / 1e3) for n in range(10_000)]
    slow = [write(5, 6 + n / 100) for n in range(100)]
    rare = [write(2, 2.1), write(8, 8.001, ok=False)]
    shown = sample([*operations, *slow, *rare])
    assert MAX_POINTS / 2 < len(shown) <= MAX_POINTS and {*slow, *rare} <= {*shown}


def test_a_failure_is_a_red_point_at_its_start() -> None:
    svg = Picture("", Trace([], end_s=4), [], [write(1, 4, ok=False)]).svg
    assert_is_plain(svg)
    assert [x for x, _ in points(svg, "failed")] == [200]
    assert "no operation succeeded" in svg


def test_cut_links_are_drawn_and_working_members_are_not_silent(tmp_path: Path) -> None:
    x = Experiment(replicas=5, rtt_ms=20)
    for one, other in combinations(x.followers, 2):
        x.cut(one, other)
    x.run(0.2)
    x.save(tmp_path / "x.svg")
    scripted = simulate([(0.3, "partition", 1, 2)], replicas=5)[0.4:]
    for svg in ((tmp_path / "x.svg").read_text(encoding="utf-8"), scripted.timeline()):
        assert (svg.count('class="cut-link"'), svg.count('class="link"')) == (6, 4)
        assert ">silent<" not in svg


def test_regions_label_the_members_and_the_latencies(tmp_path: Path) -> None:
    regions = ["east", "<west>", "north"]
    rtt_ms = pd.DataFrame([[0, 9, 9], [9, 0, 9], [9, 9, 0]], index=regions, columns=regions)
    x = Experiment(rtt_ms=rtt_ms, clients=["m1", "m2"])
    x.run(0.1)
    x.save(tmp_path / "x.svg")
    texts = set(ElementTree.parse(tmp_path / "x.svg").getroot().itertext())
    assert {*regions, "latency at east", "latency at <west>"} <= texts
    assert "north" in x.trace().timeline()


def test_a_member_without_events_is_shown_as_running() -> None:
    assert "m1: running" in Picture("", Trace([], end_s=1), labels={"m1": ""}).svg


def test_roles_can_have_any_name_or_be_absent() -> None:
    events = [
        Event(0, "m1", Kind.ROLE, "head"),
        Event(0, "m2", Kind.ROLE, "tail"),
        Event(1, "m3", Kind.CRASHED),
        Event(2, "m3", Kind.RESTARTED),
        Event(3, "m3", Kind.CRASHED, "removed"),
    ]
    assert [span.role for span in spans(events, ["m3"], 4)] == ["down", "running", "removed"]
    picture = ElementTree.fromstring(Trace(events, end_s=4).timeline())
    assert len({bar.get("fill") for bar in picture.findall("*[@class='other']")}) == 3


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_a_trace_has_each_log_as_it_was_at_any_time(protocol: str) -> None:
    x = Experiment(protocol, rtt_ms=20, clients=2)
    expected = {}
    for step in (lambda: x.partition(x.leader), x.heal, lambda: x.kill(x.leader), x.restart):
        step()
        for seconds in (0.013, 0.5):
            x.run(seconds)
            expected[x.now] = {(m, index, str(term)) for m, index, term, *_ in x.logs().to_numpy()}
            x.run(1e-6)
    trace = x.trace()
    for at_s, entries in expected.items():
        logs = {e.actor: e for e in trace[at_s - 1e-3 : at_s].events if e.kind is Kind.LOG}
        assert entries == {
            (member, index, term)
            for member, log in logs.items()
            for index in range(1, log.index + 1)
            if (term := max(run for run in decode_runs(log.text) if run[0] <= index)[1])
        }
