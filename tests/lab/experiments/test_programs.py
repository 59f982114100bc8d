"""The guides and the examples run as they are, also as a Ray job on three hosts."""

import subprocess
import sys
from pathlib import Path

import pytest

from raycons.lab.chaos.namespaces import missing_requirement
from tests.cli.sandbox import Sandbox
from tests.docs.pages import ROOT

EXAMPLES = ROOT / "examples"


@pytest.fixture(autouse=True)
def in_empty_folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)


# Each member is killed and paused once, so the signals reach every host.
EVERY_HOST = """
from raycons.lab import Experiment, Raft

class Patient(Raft):
    def election_timeout(self):
        return self.random.uniform(0.5, 1)

with Experiment(Patient, backend="ray", hosts=3, rtt_ms=20) as x:
    for member in x.members:
        x.transfer(member)
        x.pause(member)
        x.wait_for("election", timeout=30)
        x.resume()
        x.kill(member)
        x.restart()
        x.run(2)
    print("hosts:", x.placement().host.nunique())
assert x.check()

import runpy
own = runpy.run_path("{examples}/protocols/raft.py")["Raft"]
with Experiment(own, backend="ray", hosts=3, rtt_ms=20) as x:
    x.run(1)
    x.kill(x.members)
    x.restart()
    x.wait_for("commit", timeout=30)
assert x.check() and x.placement().host.nunique() == 3
"""
SUBMIT = """
import subprocess, sys
from pathlib import Path
import ray  # reads its settings before the hosts change them
from raycons.lab.chaos.hosts import LocalHosts

with LocalHosts(Path(sys.argv[1]), 3, jobs=True):
    for program in sys.argv[2:]:
        submit = "-m ray.scripts.scripts job submit --address http://127.0.0.1:8265 --".split()
        subprocess.run([sys.executable, *submit, sys.executable, program], check=True, timeout=200)
"""


def run(sandbox: Sandbox, *arguments: str | Path) -> str:
    command = [sys.executable, *map(str, arguments)]
    done = subprocess.run(
        command, env=sandbox.environment, capture_output=True, text=True, timeout=500, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_a_simulation_needs_no_ray(sandbox: Sandbox) -> None:
    program = (EXAMPLES / "experiment.py").read_text().replace('"ray"', '"simulated"')
    assert "kill m" in run(sandbox, "-c", f"import sys; sys.modules['ray'] = None\n{program}")


def test_a_check_needs_no_ray(sandbox: Sandbox) -> None:
    program = "from raycons.lab import check; check('raft', seeds=1)"
    run(sandbox, "-c", f"import sys; sys.modules['ray'] = None\n{program}")


@pytest.mark.long
def test_each_call_of_a_replicated_class_counts_once_despite_a_kill(sandbox: Sandbox) -> None:
    printed = run(sandbox, EXAMPLES / "state_machine.py")
    assert "refused: ann cannot pay 500\n{'ann': 200, 'bob': 400, 'eve': 400}\n" in printed


@pytest.mark.long
def test_a_scheduler_finishes_every_task_without_a_worker_and_its_leader(sandbox: Sandbox) -> None:
    assert "the leader dies\nall 30 tasks are done\n" in run(sandbox, EXAMPLES / "scheduler.py")


@pytest.mark.timeout(600)
def test_a_ray_job_on_three_hosts(sandbox: Sandbox, tmp_path: Path) -> None:
    if reason := missing_requirement("ip", "mount"):
        pytest.skip(reason)
    (tmp_path / "every_host.py").write_text(EVERY_HOST.format(examples=EXAMPLES))
    programs = EXAMPLES / "experiment.py", tmp_path / "every_host.py"
    printed = run(sandbox, "-c", SUBMIT, tmp_path, *programs)
    assert "kill m" in printed and "hosts: 3" in printed
