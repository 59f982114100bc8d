"""Campaigns: determinism, the coverage of a short one, and the command line."""

import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner

from raycons.cli.main import run
from raycons.cli.tools.simulate import command
from raycons.consensus.common.outbox import Outbox
from raycons.errors import BadArgument
from raycons.selftest.simulation.campaign import CampaignResult, simulate
from tests.scheduling import JOBS
from tests.selftest.seeds import first_seed, replay

FIRST_SEEDS = 32
MORE_SEEDS = 240

# What must have happened in a campaign that proves something, at the least for each seed.
LEAST_PER_SEED = {
    "committed": 100,
    "messages": 1000,
    "became-leader": 1,
    "fault crash": 0.5,
    "fault partition": 0.5,
    "fault pause": 0.5,
    "fault reset": 0.5,
    "fault tear": 0.2,
    "fault weather": 0.5,
    "fault slow-disk": 0.3,
    "fault stalled-disk": 0.2,
    "fault clock": 0.3,
    "fault crash-all": 0.1,
    "fault client-crash": 0.1,
    "fault clog": 0.5,
    "fault swizzle": 0.1,
    "fault io-error": 0.1,
    "fault disk-full": 0.1,
    "order records rotten": 0.05,
    "StoreError": 0.1,
    "StoreFull": 0.1,
    "StoreCorrupt": 0.02,
    "snapshot-installed": 0.2,
    "log-compacted": 5,
    "configuration": 2,
    "order AddLearner done": 0.1,
    "order RemoveReplica done": 0.1,
    "order TransferLeadership done": 0.2,
    "result OutcomeUnknown": 1,
    "result PutDone": 20,
    "result SwapDone": 20,
    "result TxnDone": 20,
    "result Failed": 1,  # appends beyond the limit
    "result RangeDone": 20,
}

# Of what is listed as rare, what the first seeds may miss: that is luck. The long campaign may not.
TOO_RARE = {
    "because our disk does not answer",
    "because removed from the configuration",
    "impostor copy",
    "order batches forgotten",
    "retired",
    "sharing ends refused",
    "sharing writes fenced",
}


def check(campaign: CampaignResult) -> None:
    for finding in campaign.violations:
        story = "\n".join(finding.story[-40:])
        pytest.fail(f"{story}\n{finding.invariant}: {finding.message}\nreplay: {finding.replay}")
    for name, least in LEAST_PER_SEED.items():
        assert campaign.coverage.get(name, 0) >= least * campaign.seeds, (
            f"too little of {name!r}; {replay(campaign)}"
        )


@pytest.mark.slow
@pytest.mark.timeout(240)
def test_a_short_campaign_finds_nothing_in_a_world_full_of_faults() -> None:
    campaign = simulate("raft", FIRST_SEEDS, jobs=1)
    check(campaign)
    assert set(campaign.never_reached) <= TOO_RARE


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_a_long_campaign_finds_nothing_and_misses_nothing() -> None:
    campaign = simulate("raft", MORE_SEEDS, first_seed(FIRST_SEEDS), jobs=JOBS)
    check(campaign)
    assert campaign.never_reached == [], replay(campaign)


@pytest.mark.long
@pytest.mark.usefixtures("processes")
def test_jobs_do_not_change_the_result(recwarn: pytest.WarningsRecorder) -> None:
    with ThreadPoolExecutor() as threads:  # with which Python warns about a fork
        alone = threads.submit(simulate, "raft", 3, seconds=1.0).result()
        shared = simulate("raft", 3, seconds=1.0, jobs=2)
    assert not [each for each in recwarn if each.category is DeprecationWarning]
    assert (alone.trace, alone.events, alone.coverage) == (
        shared.trace,
        shared.events,
        shared.coverage,
    )
    assert simulate("raft", 3, first_seed=1, seconds=1.0).trace != alone.trace


def test_bad_arguments_are_refused() -> None:
    with pytest.raises(BadArgument, match="choose from: raft"):
        simulate("zab", 1)
    with pytest.raises(BadArgument, match="at least one seed"):
        simulate("raft", 0)


# --- the command ----------------------------------------------------------------------------------


def test_json_goes_alone_to_standard_output() -> None:
    result = CliRunner().invoke(command, ["--seeds", "2", "--seconds", "2", "--format", "json"])
    assert result.exit_code == 0, result.output
    told = json.loads(result.stdout)
    assert (told["seeds"], told["violations"], told["protocol"]) == (2, [], "raft")
    assert told["seeds_per_second"] > 0
    assert told["events_per_second"] > 0


def test_the_table_lists_violations_and_commits() -> None:
    result = CliRunner().invoke(command, ["--seeds", "1", "--seconds", "2"])
    assert result.exit_code == 0, result.output
    assert "violations" in result.output
    assert "committed" in result.output


@pytest.fixture
def broken_voting() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Outbox, "after_hard_state", lambda outbox: 0)
        yield


@pytest.mark.slow
@pytest.mark.usefixtures("broken_voting")
def test_a_violation_exits_with_one_and_prints_the_command_that_replays_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runner = CliRunner()
    first = runner.invoke(command, ["--seeds", "10", "--seconds", "5", "--format", "json"])
    assert first.exit_code == 1
    found = json.loads(first.stdout)["violations"][0]
    assert found["replay"] == f"raycons simulate --protocol raft --seed {found['seed']} --seconds 5"
    arguments = [*found["replay"].split()[2:], "--format", "json"]
    [again] = json.loads(runner.invoke(command, arguments).stdout)["violations"]
    assert (again["step"], again["invariant"]) == (found["step"], found["invariant"])
    table = runner.invoke(command, arguments[:-2])
    assert table.exit_code == 1
    assert found["replay"] in table.output
    monkeypatch.chdir(tmp_path)
    [drawn] = re.findall(r"as a picture: raycons simulate (.*)", table.output)
    assert runner.invoke(command, drawn.split()).exit_code == 1
    assert f"{found['invariant']} broken" in Path(f"seed-{found['seed']}.html").read_text()


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--trace", "a.html"], "--trace draws one seed: choose one"),
        (["--seed", "1", "--trace", "a.gif"], "a.gif: the file name must end in .svg"),
        (["--seed", "1", "--trace", "no/a.html"], "there is no such directory"),
    ],
)
def test_what_could_not_be_drawn_is_refused_before_anything_runs(
    arguments: list[str], told: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["simulate", *arguments]) == 2
    captured = capsys.readouterr()
    assert captured.out == ""
    assert told in captured.err
