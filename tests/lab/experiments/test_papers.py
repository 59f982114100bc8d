"""The programs in examples/papers agree with their sources."""

import re
import runpy
from types import SimpleNamespace

import pandas as pd
import pytest

from tests.docs.pages import ROOT, read

PAPERS = ROOT / "examples" / "papers"
REGIONS_MS = {"raft": [679, 718, 339], "caspaxos": [47, 47, 356]}
pytestmark = pytest.mark.slow


def program(name: str) -> SimpleNamespace:
    return SimpleNamespace(**runpy.run_path(str(PAPERS / f"{name}.py")))


def regions_ms(protocol: str, backend: str = "simulated") -> list[float]:
    it = program("three_regions")
    return [it.read_and_write_ms(protocol, region, backend) for region in it.REGIONS]


def test_each_program_is_short_public_and_in_the_manual() -> None:
    for path in PAPERS.glob("*.py"):
        text = path.read_text()
        assert len(text.splitlines()) < 30, path
        assert not re.search(r"\._[a-z]|raycons\.(?!lab import)", text), path
        assert f"`{path.name}`" in read("docs/reference/published-results.md")


@pytest.mark.long
def test_election_times() -> None:
    means = [program("election_time").mean_election_ms(failed) for failed in (1, 2)]
    assert means == pytest.approx([475, 650], rel=0.1)


@pytest.mark.long
def test_split_votes() -> None:
    shares = [program("split_votes").split_share(failed) for failed in (1, 2)]
    assert shares == pytest.approx([0.181, 0.488], abs=0.05)


@pytest.mark.parametrize("protocol", REGIONS_MS)
def test_three_regions(protocol: str) -> None:
    assert regions_ms(protocol) == pytest.approx(REGIONS_MS[protocol], rel=0.1)


def test_a_flaky_link_blocks_writes_only_without_pre_vote() -> None:
    disruption = program("flaky_link").disruption
    terms, outage_s = disruption(0.9, pre_vote=False)
    assert terms >= 2 and outage_s > 0.5
    assert disruption(0.9, pre_vote=True) == (0, 0)


def test_a_slow_leader_matters_and_a_slow_follower_does_not() -> None:
    slowed = {case for case, ms in program("slow_member").write_ms().items() if ms > 45}
    assert slowed == {"delay leader", "delay majority", "slow_disk majority"}


def test_contention_slows_down_only_caspaxos() -> None:
    mean_ms = program("contention").mean_ms
    assert mean_ms("caspaxos", 1) > 1.25 * mean_ms("caspaxos", 1000)
    assert mean_ms("multipaxos", 1) < 1.1 * mean_ms("multipaxos", 1000)


def test_a_membership_change_costs_less_than_an_election_timeout() -> None:
    adding, removing, failing = program("membership").slowest_write_ms().values()
    assert max(adding, removing) < 150 < failing


def test_a_lost_fsync_loses_a_committed_entry() -> None:
    verdict = program("lost_fsync").verdict
    assert verdict(0) and verdict(5).invariant == "leader completeness"


@pytest.mark.long
@pytest.mark.alone  # busy cores add latency
@pytest.mark.usefixtures("ray_session")
@pytest.mark.parametrize("protocol", REGIONS_MS)
def test_three_regions_on_ray(protocol: str) -> None:
    assert regions_ms(protocol, "ray") == pytest.approx(regions_ms(protocol), rel=0.15)


@pytest.mark.long
@pytest.mark.alone  # busy cores add latency
@pytest.mark.usefixtures("ray_session")
def test_slow_members_on_ray() -> None:
    write_ms = program("slow_member").write_ms
    assert write_ms("ray") == pytest.approx(write_ms(), rel=0.15)


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_no_leader_gives_a_better_median_and_conflicts_a_worse_tail() -> None:
    it = program("conflicts")
    rtt_ms = pd.DataFrame(it.RTT_MS).combine_first(pd.DataFrame(it.RTT_MS).T).fillna(0)
    quorum_ms = rtt_ms.apply(lambda column: sorted(column)[2])
    samples = it.measure(seconds=2).samples()
    cases = samples.groupby(["protocol", "conflicts", "location"], observed=True).latency_ms
    medians, tails = cases.median(), cases.quantile(0.99)
    for conflicts, round_trips in (0, 1), (0.02, 1), (1, 2):
        by_leader = dict(rtt_ms["Virginia"] + quorum_ms["Virginia"])
        assert dict(medians["multipaxos", conflicts]) == pytest.approx(by_leader, rel=0.05)
        by_quorum = dict(round_trips * quorum_ms)
        assert dict(medians["Leaderless", conflicts]) == pytest.approx(by_quorum, rel=0.05)
    assert medians["Leaderless", 0.02].mean() < 0.9 * medians["multipaxos", 0.02].mean()
    assert tails["Leaderless", 0].max() < tails["multipaxos", 0].max()
    assert tails["Leaderless", 0.02].max() > 1.3 * tails["multipaxos", 0.02].max()
