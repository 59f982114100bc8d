"""Ray jobs on four virtual hosts, from their submission to the downloaded report."""

import sys
from pathlib import Path

import pytest

from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.chaos.namespaces import missing_requirement
from tests.cli.sandbox import Sandbox
from tests.lab.experiments.test_programs import run

MISSING = missing_requirement("ip", "mount")
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(MISSING), reason=MISSING or "none"),
]

# Runs the command in its arguments on the head of four hosts.
ON_FOUR_HOSTS = """
import subprocess, sys
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.chaos.hosts import LocalHosts

with scratch_directory("hosts") as root, LocalHosts(root, 4, jobs=True):
    sys.exit(subprocess.call(sys.argv[1:]))
"""
SWEEP = """
import raycons
for rounds in 1, 2:
    results = raycons.lab.sweep(replicas=1, clients=1, rounds=rounds, seconds=0.5, out="results")
results.report("mine.html")
"""
SUBMIT_TWICE = """
for job in first second; do
    python -m ray.scripts.scripts job submit --address http://127.0.0.1:8265 --submission-id $job \
        --working-dir "$0/code" -- python job.py
    python -m raycons bench submit --job $job --out "$0/$job"
done
"""


def test_a_suite_spreads_its_members(sandbox: Sandbox, tmp_path: Path) -> None:
    submit = "-m", "raycons", "bench", "submit", "--profile=smoke", "--hosts=4", "--out"
    run(sandbox, "-c", ON_FOUR_HOSTS, sys.executable, *submit, tmp_path / "out")
    assert (tmp_path / "out" / "report.html").exists()
    results = ResultStore(tmp_path / "out").results()
    assert max(node.members for each in results for node in each.rounds[0].nodes) == 1


def test_a_second_submission_of_a_sweep_measures_again(sandbox: Sandbox, tmp_path: Path) -> None:
    (tmp_path / "code").mkdir()
    (tmp_path / "code" / "job.py").write_text(SWEEP)
    log = run(sandbox, "-c", ON_FOUR_HOSTS, "sh", "-ec", SUBMIT_TWICE, tmp_path)
    assert log.count("reusing") == log.count("reusing 1 of 2 rounds") == 2
    first, second = (ResultStore(tmp_path / job / "results") for job in ("first", "second"))
    assert next(first.results()).rounds != next(second.results()).rounds
    assert (tmp_path / "second" / "mine.html").exists()


WITH_OWN_CLOCKS = """
from raycons import lab
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.chaos.hosts import LocalHosts, Namespaces

plain = Namespaces.command
Namespaces.command = lambda space, address, *words: plain(
    space, address, "unshare", "--fork", "--time", f"--boottime={address[-1]}000", *words
)
with scratch_directory("hosts") as root, LocalHosts(root, 4):
    results = lab.sweep(clients=2, processes=2, fault="pause", rounds=1, trials=1, hosts=4)
(row,) = results.to_pandas().itertuples()
assert abs(row.detection_ms + row.election_ms + row.first_commit_ms - row.failover_ms) < 1, row
assert row.detection_ms > 100 and row.client_hosts not in row.member_hosts, row
"""


def test_a_failover_has_phases_although_the_clocks_differ(sandbox: Sandbox) -> None:
    run(sandbox, "-c", WITH_OWN_CLOCKS)
