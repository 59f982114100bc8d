"""Traces: their events, their pictures, and their file formats."""

import base64
import json
import re
from collections import Counter
from itertools import pairwise
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import numpy as np
import pytest

from raycons.charts import Chart
from raycons.config import RaftSettings
from raycons.errors import BadArgument
from raycons.trace import Event, Kind, Trace, simulate
from raycons.trace.pairing import merge_histories
from raycons.trace.recording import ProcessEvents, assemble_histories
from raycons.trace.shiviz import clocks
from raycons.trace.time_scale import make_time_scale
from raycons.trace.timeline import responsive_svg

SVG = "{http://www.w3.org/2000/svg}"


@pytest.fixture(scope="module")
def failover() -> Trace:
    return simulate([(1.0, "crash", "leader"), (1.5, "restart")], seed=7)


# --- the simulated cluster ------------------------------------------------------------------------


def test_a_crash_of_the_leader_ends_in_a_new_one(failover: Trace) -> None:
    first, second = failover.elections
    assert first.leader != second.leader
    assert (first.term, second.term) == ("1", "2")
    assert 1.0 < second.began_s < 1.1
    crash = next(event for event in failover.events if event.kind is Kind.CRASHED)
    assert (crash.actor, crash.at_s) == (first.leader, 1.0)
    assert f"1.000 s  {first.leader}: crashed" in str(failover)


def test_the_same_seed_gives_the_same_trace() -> None:
    script = [(0.5, "pause", "leader"), (1.0, "resume")]
    assert simulate(script, seed=3).events == simulate(script, seed=3).events
    assert simulate(script, seed=3).events != simulate(script, seed=4).events


def test_a_partitioned_leader_commits_nothing() -> None:
    trace = simulate([(0.6, "partition", "leader"), (1.6, "heal")], replicas=5)
    [first, second] = [one.leader for one in trace.elections]

    def committed(member: str, begin_s: float, end_s: float) -> int:
        return sum(
            event.actor == member and event.kind is Kind.COMMITTED and begin_s < event.at_s < end_s
            for event in trace.events
        )

    assert committed(first, 0.65, 1.6) == 0
    assert committed(second, 0.65, 1.6) > 0
    assert committed(first, 1.6, 2.2) > 0


@pytest.mark.slow
def test_split_votes_can_be_found() -> None:
    """Two survivors whose timers are due at once vote each for itself, unless one goes first."""

    def survivors(seed: int, raft: RaftSettings) -> Trace:
        return simulate([(0.6, "pause", "leader")], seed=seed, seconds=1.6, raft=raft)

    seed, split = next(
        (seed, trace)
        for seed in range(300)
        for trace in [survivors(seed, RaftSettings(head_start=0))]
        if any(one.is_split for one in trace.elections)
    )
    assert not any(one.is_split for one in survivors(seed, RaftSettings()).elections)
    [lost] = [one for one in split.elections if one.is_split]
    assert len(lost.candidates) == 2
    assert split.elections[-1].leader


def test_a_member_that_lacks_entries_says_so() -> None:
    trace = simulate([(0.6, "partition", "leader", "follower"), (1.2, "heal")], seed=1)
    assert any(re.fullmatch(r"do not have \d+", event.text) for event in trace.events)


def test_multipaxos_is_shown_as_well() -> None:
    trace = simulate([(1.0, "crash", "leader")], protocol="multipaxos")
    assert len([one for one in trace.elections if one.leader]) == 2
    assert any(event.text.startswith("prepare") for event in trace.events)


@pytest.mark.parametrize(
    ("script", "told"),
    [
        ([(1.0, "explode", 1)], "one of the actions crash, restart"),
        (["crash"], "expected .seconds, action, member."),
        ([(1.0, "crash")], "'crash' needs a member"),
        ([(1.0, "crash", 4)], "no member 4; expected 'leader', 'follower' or one of m1, m2, m3"),
        ([(0.0, "crash", "leader")], "no leader at that time; choose a later time"),
    ],
)
def test_a_step_that_makes_no_sense_is_explained(script: Any, told: str) -> None:
    with pytest.raises(BadArgument, match=told):
        simulate(script)


@pytest.mark.parametrize(
    ("script", "told"),
    [
        ([(1.0, "partition", 1, 2, 3)], "cannot partition all members"),
        ([(1.0, "crash", 1), (1.5, "resume", 1)], "at 1.5 s: cannot resume m1: it is down"),
        ([(1.0, "pause", 1), (1.5, "restart", 1)], "cannot restart m1: it is paused"),
        ([(1.0, "crash", 1), (1.5, "transfer", 1)], "cannot transfer to m1: it is down"),
    ],
)
def test_a_step_without_an_effect_warns(script: Any, told: str) -> None:
    with pytest.warns(UserWarning, match=told) as caught:
        simulate(script)
    assert caught[0].filename == __file__


def test_the_possible_part_of_a_step_happens() -> None:
    with pytest.warns(UserWarning, match="it is running"):
        trace = simulate([(1.0, "crash", 2), (1.5, "restart", 1, 2, 3)])
    assert [event.actor for event in trace.events if event.kind is Kind.RESTARTED] == ["m2"]


def test_a_paused_leader_is_the_leader_until_it_is_replaced() -> None:
    trace = simulate([(1.0, "pause", "leader"), (1.01, "crash", "leader")])
    assert f"1.010 s  {trace.elections[0].leader}: crashed" in str(trace)


@pytest.mark.slow
def test_a_step_undoes_only_the_fault_that_it_names() -> None:
    def members(script: Any, kind: Kind) -> list[str]:
        return [event.actor for event in simulate(script, replicas=5).events if event.kind is kind]

    script: Any = [(1, "crash", "leader"), (1.5, "restart", "leader")]
    assert members(script, Kind.RESTARTED) == members(script, Kind.CRASHED)
    script = [(np.int64(1), "partition", "m1"), (1, "partition", np.int64(2)), (1.5, "heal", 1)]
    assert members(script, Kind.HEALED) == ["m1"]


def test_a_fault_can_interrupt_a_transfer() -> None:
    trace = simulate([(1, "transfer", "follower"), (1.0001, "crash", "leader")])
    [crash] = [event for event in trace.events if event.kind is Kind.CRASHED]
    assert (crash.at_s, crash.actor) == (1.0001, trace.elections[0].leader)


def test_a_timeout_below_the_heartbeat_interval_warns() -> None:
    with pytest.warns(UserWarning, match="more than heartbeat_interval_s"):
        simulate(raft=RaftSettings(election_timeout_s=0.025))


@pytest.mark.parametrize("protocol", ["raft", "multipaxos"])
def test_members_elect_a_leader_without_periodic_heartbeats(protocol: str) -> None:
    with pytest.warns(UserWarning, match="more than heartbeat_interval_s"):
        trace = simulate(protocol=protocol, raft=RaftSettings(heartbeat_interval_s=float("inf")))
    assert trace.elections


# --- which message is which -----------------------------------------------------------------------


def sent(at_s: float, text: str, source: str = "m1", target: str = "m2") -> Event:
    return Event(at_s, source, Kind.SENT, text, peer=target)


def received(at_s: float, text: str, source: str = "m1", target: str = "m2") -> Event:
    return Event(at_s, target, Kind.RECEIVED, text, peer=source)


def test_a_receipt_belongs_to_the_last_message_before_it() -> None:
    lines = [[sent(1.0, "vote"), sent(2.0, "vote")], [received(2.1, "vote")]]
    told = merge_histories(lines, complete=True)
    assert [event.at_s for event in told if event.message == told[-1].message] == [2.0, 2.1]


def test_nobody_claims_a_loss_that_was_not_seen() -> None:
    """Members tell of a part of their messages: one without a receipt may have arrived."""
    quiet = merge_histories([[sent(1.0, "append")], [received(0.5, "vote")]], complete=False)
    assert not any(event.text == "append" for event in quiet)
    dead = Event(0.9, "m2", Kind.CRASHED)
    assert any(
        e.text == "append" for e in merge_histories([[sent(1.0, "append")], [dead]], complete=False)
    )


def test_what_the_network_repeats_was_sent_once() -> None:
    twice = [received(1.1, "vote"), received(1.2, "vote")]
    told = merge_histories([[sent(1.0, "vote"), sent(3.0, "vote")], twice], complete=True)
    assert [event.at_s for event in told if event.message == told[0].message] == [1.0, 1.1, 1.2]


def test_the_same_words_much_later_are_another_message() -> None:
    """Else each of these two would wait for the other, and nobody's story would go on."""
    one = [received(1.0, "vote", "m2", "m1"), sent(2.0, "append")]
    other = [received(2.1, "append"), sent(3.0, "vote", "m2", "m1")]
    told = merge_histories([one, other], complete=False)
    assert [event.at_s for event in told if event.actor == "m1"] == [1.0, 2.0]


@pytest.mark.slow
def test_a_message_that_crosses_the_edge_of_a_part_is_not_called_lost(failover: Trace) -> None:
    """Nor is one that was under way when the simulation ended."""
    for end_ms in range(1010, 1030):
        for trace in (failover[0.9 : end_ms / 1000], simulate(seed=7, seconds=end_ms / 1000)):
            arrived = {event.message for event in trace.events if event.kind is Kind.RECEIVED}
            lost = [e for e in trace.events if e.kind is Kind.SENT and e.message not in arrived]
            assert {event.peer for event in lost} <= {failover.elections[0].leader}


@pytest.mark.slow
def test_a_long_trace_is_thinned_out_where_nothing_happens() -> None:
    trace = simulate([(29.0, "crash", "leader")], replicas=5, seed=2)
    assert re.search(r"\d,\d{3} of \d,\d{3} messages are shown", trace._repr_html_())
    chart = trace.chart()
    assert chart.title.startswith("Messages around faults and elections")
    assert any(event.kind is Kind.CRASHED for event in chart.events)


# --- pictures -------------------------------------------------------------------------------------


def test_the_timeline_is_sound_and_says_what_it_shows(failover: Trace) -> None:
    picture = ElementTree.fromstring(responsive_svg(failover))
    told = picture.get("aria-label") or ""
    assert "3 members, 2 s" in told
    assert "crashed" in told
    words = [each.text for each in picture.iter(f"{SVG}text")]
    assert {"m1", "m2", "m3", "leader, term 2", "down"} <= set(words)
    bars = [each for each in picture.iter(f"{SVG}rect") if (each.get("width") or "").endswith("%")]
    assert len(bars) > 10
    for bar in bars:
        begin, width = (float((bar.get(side) or "0").rstrip("%")) for side in ("x", "width"))
        assert 0 <= begin <= begin + width <= 100.01


def test_names_cannot_break_out_of_the_page() -> None:
    nasty = "</script><img src=x onerror='alert(1)'>"
    page = Trace([Event(0.1, nasty, Kind.ROLE, nasty, term=nasty), Event(0.2, nasty, Kind.NOTE)])
    html = page._repr_html_()
    assert nasty not in html
    assert html.count("</script>") == 1
    scene = re.search(r"data-scene='([^']*)'", html)
    assert scene is not None
    assert json.loads(scene[1].replace("&lt;", "<").replace("&gt;", ">").replace("&#39;", "'"))


def test_a_notebook_that_is_not_trusted_shows_images(failover: Trace) -> None:
    """There neither scripts nor styles nor SVG are left of it."""
    images = re.findall(r'<img [^>]*src="data:image/svg\+xml;base64,([^"]+)" alt="([^"]+)"',
                        failover._repr_html_())  # fmt: skip
    assert len(images) == 2
    for data, words in images:
        assert ElementTree.fromstring(base64.b64decode(data)).tag == f"{SVG}svg"
        assert len(words) > 40


def test_much_room_is_given_to_what_is_short() -> None:
    scale = make_time_scale(
        [Event(5.0, "m1", Kind.CRASHED), Event(5.01, "m2", Kind.ROLE)], 0.0, 10.0
    )
    assert scale.position(5.01) - scale.position(5.0) > 0.4
    places = [scale.position(tenth / 10) for tenth in range(101)]
    assert places == sorted(places)
    assert (places[0], places[-1]) == (0.0, pytest.approx(1.0))


def test_a_part_begins_with_what_members_were(failover: Trace) -> None:
    part = failover[1.1:1.4]
    leader = failover.elections[-1].leader
    assert any(e.text == "leader" and e.actor == leader for e in part.events)
    assert "leader, term 2" in part.timeline()
    assert isinstance(part.chart(), Chart)
    with pytest.raises(BadArgument, match=r"from 0 to 2 s"):
        failover[3.0:4.0]


# --- files ----------------------------------------------------------------------------------------


def test_chrome_can_read_it(failover: Trace, tmp_path: Path) -> None:
    """The rules of the trace event format, for the phases that are used."""
    failover.save(tmp_path / "trace.json")
    events = json.loads((tmp_path / "trace.json").read_text())["traceEvents"]
    needed = {
        "M": {"args"}, "X": {"ts", "dur", "tid"}, "C": {"ts", "args"}, "i": {"ts", "s", "tid"},
        "s": {"ts", "id", "cat", "tid"}, "f": {"ts", "id", "cat", "tid", "bp"},
        "b": {"ts", "id", "cat"}, "e": {"ts", "id", "cat"},
    }  # fmt: skip
    for event in events:
        assert {"ph", "name", "pid"} | needed[event["ph"]] <= event.keys()
        assert all(isinstance(event[key], int) for key in ("ts", "dur", "pid") if key in event)
    slices: dict[tuple[int, int], list[tuple[int, int]]] = {}
    for event in events:
        if event["ph"] == "X":
            thread = slices.setdefault((event["pid"], event["tid"]), [])
            thread.append((event["ts"], event["ts"] + event["dur"]))
    for spans in slices.values():  # one lies in the other, or beside it
        spans.sort(key=lambda span: (span[0], -span[1]))
        for (_, end), (begin, later) in pairwise(spans):
            assert begin >= end or later <= end
    begins = {event["id"]: event for event in events if event["ph"] == "s"}
    ends = {event["id"]: event for event in events if event["ph"] == "f"}
    assert begins.keys() == ends.keys()
    assert len(begins) > 50
    for id, begin in begins.items():
        assert begin["ts"] <= ends[id]["ts"]
        assert any(at == begin["ts"] for at, _ in slices[begin["pid"], begin["tid"]])


def test_vector_clocks_order_what_messages_order(failover: Trace) -> None:
    clocked = list(clocks(failover.events))
    counts: Counter[str] = Counter()
    letters = {}
    for event, clock in clocked:
        counts[event.actor] += 1
        assert clock[event.actor] == counts[event.actor]  # every event counts once at its member
        if event.kind is Kind.SENT:
            letters[event.message] = clock
        elif event.kind is Kind.RECEIVED:
            before = letters[event.message]
            assert all(clock[name] >= count for name, count in before.items())
            assert before[event.peer] < counts[event.peer] + 1
    concurrent = [clock for event, clock in clocked if event.at_s == 0.0]
    assert concurrent == [{"m1": 1}, {"m2": 1}, {"m3": 1}]


def test_shiviz_can_read_it(failover: Trace, tmp_path: Path) -> None:
    failover.save(tmp_path / "trace.log")
    parser, divider, log = (tmp_path / "trace.log").read_text().split("\n", 2)
    assert divider == ""
    found = re.findall(parser.replace("(?<", "(?P<"), log)
    assert len(found) == len(failover.events)
    host, clock, words = found[0]
    assert (host, json.loads(clock), words) == ("m1", {"m1": 1}, "follower")


def test_an_unknown_format_is_refused(failover: Trace, tmp_path: Path) -> None:
    with pytest.raises(BadArgument, match=r"\.svg, \.png, \.pdf, \.html, \.json or \.log"):
        failover.save(tmp_path / "trace.gif")


# --- what a real cluster tells --------------------------------------------------------------------


def test_a_member_that_starts_anew_had_crashed_when_its_peers_noticed() -> None:
    first, second, peer = ProcessEvents(0.0), ProcessEvents(5.0), ProcessEvents(0.0)
    first.events = [Event(1.0, "m1", Kind.ROLE, "leader", term="1")]
    second.events = [Event(5.5, "m1", Kind.ROLE, "follower", term="2")]
    peer.events = [Event(1.2, "m2", Kind.NOTE, "lost the connection to m1", peer="m1")]
    history, _ = assemble_histories({1: [first, second], 2: [peer]}, silent=set())
    assert [(event.at_s, event.kind) for event in history] == [
        (1.0, Kind.ROLE), (1.2, Kind.CRASHED), (5.0, Kind.RESTARTED), (5.5, Kind.ROLE),
    ]  # fmt: skip
    history, _ = assemble_histories({1: [first], 2: [peer]}, silent={1})
    assert history[-1].kind is Kind.CRASHED
    history, _ = assemble_histories(
        {1: [first], 2: [peer]}, silent=set()
    )  # only its connection ended
    assert history == first.events
