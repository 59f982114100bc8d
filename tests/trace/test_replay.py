"""The trace of a seed's last moments matches the campaign, and ends with the violation."""

from pathlib import Path

import pytest

from raycons.charts.events import Kind
from raycons.lab.simulation.environment.network import IMPOSTOR_ID_OFFSET
from raycons.selftest.mutants import find
from raycons.selftest.mutants.detection import run_campaign, run_unmutated, scenario_of
from raycons.selftest.simulation.campaign import DEFAULT_SECONDS
from raycons.selftest.simulation.replay import SHOWN_S, trace_end_of_seed


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["vote-not-persisted", "slot-acknowledged-before-fsync", "read-of-one-acceptor"]
)
def test_a_planted_bug_is_seen_where_it_broke_something(name: str, tmp_path: Path) -> None:
    mutant = find(name)
    found = run_campaign(mutant, 0, 200)
    assert found is not None
    scenario = scenario_of(mutant, found.seed)
    with mutant.applied():
        broken = run_unmutated(mutant, found.seed).violation
        trace = trace_end_of_seed(mutant.protocol, found.seed, DEFAULT_SECONDS, scenario)
    assert broken is not None
    end = trace.events[-1]
    assert (end.kind, end.text) == (Kind.CHOSEN, f"{broken.invariant} broken")
    assert end.reason == broken.message
    assert round(trace.end_s, 6) == broken.time_s
    assert trace.end_s - trace.begin_s <= SHOWN_S
    trace.save(tmp_path / "seed.html")
    page = (tmp_path / "seed.html").read_text()
    assert f"{broken.invariant} broken" in page
    assert len(page) < 500_000


@pytest.mark.slow
def test_an_impostor_with_a_members_id_has_its_own_name_in_the_trace() -> None:
    mutant = find("twin-not-fenced")
    found = run_campaign(mutant, 0, 200)
    assert found is not None
    scenario = scenario_of(mutant, found.seed)
    with mutant.applied():
        trace = trace_end_of_seed("raft", found.seed, DEFAULT_SECONDS, scenario)
    assert any(int(name[1:]) > IMPOSTOR_ID_OFFSET for name in trace.members)
