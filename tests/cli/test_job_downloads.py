"""Ray jobs on a real head that has raycons installed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raycons import lab

JOB = """
import ray
from raycons.lab import Experiment

for backend, name in ("simulated", "early.raycons"), ("ray", "run.raycons"):
    assert not ray.is_initialized()
    with Experiment(backend=backend) as x:
        x.run(0.5)
    x.save(name)
x.save("run.svg")
"""
LAPTOP = """
import ray
from raycons.cli import main
from raycons.lab.bench.suite import jobs, preinstalled

address = "http://" + ray.init(address="local", num_cpus=1, include_dashboard=True).dashboard_url
dashboard = jobs.connect_dashboard(address)
job = dashboard.submit_job(entrypoint="python job.py", runtime_env={"working_dir": "work"})
submit = ["bench", "submit", "--address", address]
assert main.run([*submit, "--job", job, "--out", "saved"]) == 0

assert main.run([*submit, "--grid", "grid.toml", "--out", "swept"]) == 0
assert not any(each.runtime_env.get("pip") for each in dashboard.list_jobs())
preinstalled.code_digest = lambda: "edited"
assert "pip" in jobs.job_environment(dashboard, hosts=1)
"""


@pytest.mark.long
@pytest.mark.alone  # Ray gives the job the address of any head on this host
@pytest.mark.timeout(600)
@pytest.mark.usefixtures("processes")
def test_experiments_and_sweeps_come_back_without_an_installation(tmp_path: Path) -> None:
    (tmp_path / "work").mkdir()
    (tmp_path / "work" / "job.py").write_text(JOB)
    (tmp_path / "grid.toml").write_text("replicas = 1\nclients = 2\nrounds = 1\nhosts = 1")
    path = {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    subprocess.run([sys.executable, "-c", LAPTOP], cwd=tmp_path, env=os.environ | path, check=True)
    assert sorted(os.listdir(tmp_path / "saved")) == ["early.raycons", "run.raycons", "run.svg"]
    assert lab.load(tmp_path / "saved" / "run.raycons").check()
    assert lab.load(tmp_path / "swept").failures == []
