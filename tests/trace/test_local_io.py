"""Traces and their exports have the clients' requests and replies, the syncs, and every fault."""

import json
from pathlib import Path

import pytest

from raycons.lab import Experiment
from raycons.trace import Kind, Trace


@pytest.fixture(scope="module")
def trace() -> Trace:
    with Experiment("raft", rtt_ms=20, sync_ms=2) as x:
        x.run(0.05)
        x.slow_disk("m2", ms=30)
        x.delay("m1", "m3", ms=5, one_way=True)
        x.run(0.15)
        x.heal()
        x.run(0.01)
    return x.trace()


def test_slow_disks_and_delays_leave_events(trace: Trace) -> None:
    faults = [(e.actor, e.words) for e in trace.events if e.kind in (Kind.DISK, Kind.LINK)]
    assert faults == [
        ("m2", "disk: 30 ms slower"),
        ("m1", "link to m3: 5 ms delay"),
        ("m1", "link to m3: healed"),
        ("m2", "disk: healed"),
    ]
    assert "disk: 30 ms slower" in str(trace[0.1:0.15])
    assert trace.members == ["m1", "m2", "m3"]


def test_perfetto_has_requests_syncs_and_faults(trace: Trace, tmp_path: Path) -> None:
    trace.save(tmp_path / "trace.json")
    events = json.loads((tmp_path / "trace.json").read_text())["traceEvents"]
    assert {round(e["dur"], -2) for e in events if e.get("cat") == "disk"} >= {2000, 32000}
    begin, end = [e for e in events if e.get("cat") == "request"][:2]
    assert end["ts"] - begin["ts"] == pytest.approx(22_000, abs=1500)
    assert {"disk: 30 ms slower", "link to m3: 5 ms delay"} <= {e["name"] for e in events}


def test_shiviz_has_requests_syncs_and_faults(trace: Trace, tmp_path: Path) -> None:
    trace.save(tmp_path / "trace.log")
    text = (tmp_path / "trace.log").read_text()
    for words in ("write request", " from c1", " to c1", "\nsync\n", "\nsynced\n", "ms slower"):
        assert words in text
