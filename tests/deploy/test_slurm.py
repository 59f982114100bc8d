"""A real SLURM runs deploy/slurm.sh through time limits, the loss of a node, and scancel."""

import json
import os
import re
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raycons.lab.chaos.namespaces import Namespaces, missing_requirement
from tests.cli.sandbox import Sandbox
from tests.deploy.commands import check
from tests.deploy.slurm import MEMORY_MB, NODES, PROJECT, SCRATCH, WITHIN_S, Slurm
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2400)

SCRIPT = PROJECT / "deploy" / "slurm.sh"
UNITS = 30

# A run maps as many units as the file `allowed` says. Until these are all, it then waits for a unit
# that does not end. So no run depends on speed.
JOB = f"""
import json, os, resource, sys, time, uuid
from pathlib import Path
import ray, raycons

folder = Path.cwd()

def allowed():
    return int((folder / "allowed").read_text())

def unit(number):
    return uuid.uuid4().hex  # a second call would give another result

def wait(number):
    while allowed() < {UNITS}:
        time.sleep(0.2)

@ray.remote(num_cpus=0)
def describe_node():
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return files, os.path.realpath(os.environ["RAYCONS_HOME"])

cluster = raycons.start("ml", timeout=300)
on_each = [dict(resources={{"node:" + it["NodeManagerAddress"]: 0.01}}) for it in ray.nodes()]
nodes = ray.get([describe_node.options(**options).remote() for options in on_each])
results = list(cluster.map("units", unit, range(allowed()), key=str))
last = cluster.map("last", wait, [0])
if "--sync" in sys.argv:
    cluster.sync()
report = dict(results=results, nodes=nodes, resources=ray.cluster_resources())
(folder / "report").write_text(json.dumps(report))
(folder / "report").rename(folder / f"report-{{len(results)}}")
list(last)
"""


class Job:
    """A job of the script, whose program runs as far as the test allows."""

    def __init__(self, slurm: Slurm, folder: Path) -> None:
        self._slurm = slurm
        self._folder = folder
        self.id = ""
        (folder / "job.py").write_text(JOB)

    def allow(self, units: int) -> None:
        (self._folder / "next").write_text(str(units))
        (self._folder / "next").rename(self._folder / "allowed")

    def submit(self, *options: str, arguments: str = "") -> None:
        sbatch = "sbatch", "--parsable", "--job-name=ml", "--output=output", *options
        program = "python", "job.py", *arguments.split()
        self.id = self._slurm.run(f"SLURM_TMPDIR={SCRATCH}", *sbatch, str(SCRIPT), *program)

    def __getitem__(self, field: str) -> str:
        return self._slurm.job(self.id)[field]

    @property
    def output(self) -> str:
        return (self._folder / "output").read_text()

    def report(self, units: int) -> Any:
        """Wait until the program has this many results."""
        file = self._folder / f"report-{units}"
        self._wait(lambda state: file.exists() or state in ("FAILED", "TIMEOUT"), file.name)
        assert file.exists(), self["JobState"]
        return json.loads(file.read_text())

    def wait_for_end(self, expected: str) -> None:
        """Wait until this run has ended in a state, and has left nothing on the nodes."""
        on_the_way = "RUNNING", "SIGNALING", "COMPLETING", "REQUEUED"
        self._wait(lambda state: state not in on_the_way, expected)
        assert self["JobState"] == expected
        try:
            eventually(lambda: not self._slurm.leftovers(), what="empty nodes")
        finally:
            sys.stdout.writelines(f"left: {each}\n" for each in self._slurm.leftovers())

    def _wait(self, is_reached: Callable[[str], bool], what: str) -> None:
        def ask() -> bool:
            time.sleep(1)  # each question starts processes
            return is_reached(self["JobState"])

        eventually(ask, within_s=WITHIN_S, what=what)


@pytest.fixture
def slurm(sandbox: Sandbox) -> Iterator[Slurm]:
    if missing := missing_requirement("ip", "unshare", "nsenter", "apt-get"):
        pytest.skip(missing)
    ours = {name: it for name, it in sandbox.environment.items() if "TMPDIR" not in name}
    ours["RAY_USAGE_STATS_ENABLED"] = "0"
    with Namespaces(1 + len(NODES)) as space:
        slurm = Slurm(space, sandbox.root, ours)
        try:
            slurm.start()
            yield slurm
        finally:
            slurm.stop()
            for log in [*sandbox.root.glob("*.log"), *sandbox.root.glob("output")]:
                sys.stdout.write(f"--- {log.name}\n{log.read_text()}")


def set_partition(slurm: Slurm, state: str) -> None:
    """While the partition is down, running jobs go on, and queued ones wait."""
    slurm.run("scontrol", "update", "PartitionName=all", f"State={state}")


@pytest.mark.usefixtures("processes")
def test_the_script_is_valid_and_ray_knows_its_options() -> None:
    subprocess.run(["bash", "-n", SCRIPT], check=True)
    with_options = r"^ *(?:set -- |ray start |options\+?=|start_ray .*?NODENAME. )(.*)"
    lines = re.findall(with_options, SCRIPT.read_text(), re.MULTILINE)
    assert len(lines) == 8
    for line in lines:
        options = re.findall(r"(--[a-z-]+)(=?)", line)
        check(" ".join(["ray start", *(name + "=1" * bool(value) for name, value in options)]))


def run_until_time_limit(folder: Path, **variables: str) -> tuple[list[str], str]:
    """The arguments of srun and of scontrol, if the time limit comes while Ray's head starts."""
    stand_ins = {
        # It stays until the job is queued again, as Ray would.
        "srun": 'printf "%s\\n" "$@" > srun.out; kill -USR1 $PPID; read -r _ < requeued',
        "scontrol": 'echo "$@" > scontrol.out; echo > requeued',
        "python": "echo 0",
    }
    folder.mkdir()
    os.mkfifo(folder / "requeued")
    for name, text in stand_ins.items():
        (folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (folder / name).chmod(0o755)
    job = {"SLURM_JOB_NAME": "ml", "SLURM_SUBMIT_DIR": str(folder), "SLURMD_NODENAME": "n1"}
    environment = {"PATH": f"{folder}:{os.environ['PATH']}", **job, **variables}
    subprocess.run(["bash", SCRIPT, "true"], cwd=folder, env=environment, timeout=120, check=False)
    return (folder / "srun.out").read_text().split(), (folder / "scontrol.out").read_text().strip()


@pytest.mark.usefixtures("processes")
def test_a_task_of_a_job_array_requeues_only_itself(tmp_path: Path) -> None:
    assert run_until_time_limit(tmp_path / "job", SLURM_JOB_ID="7")[1] == "requeue 7"
    array = {"SLURM_JOB_ID": "7", "SLURM_ARRAY_JOB_ID": "7", "SLURM_ARRAY_TASK_ID": "0"}
    assert run_until_time_limit(tmp_path / "task", **array)[1] == "requeue 7_0"


@pytest.mark.usefixtures("processes")
def test_two_jobs_on_a_node_name_different_ports(tmp_path: Path) -> None:
    def ports(job: str) -> set[str]:
        words, _ = run_until_time_limit(tmp_path / job, SLURM_JOB_ID=job)
        return {word for word in words if re.match(r"--\S*port=[1-9]", word)}

    first, second = ports("7"), ports("8")
    assert first and second and not first & second


@pytest.mark.long
def test_a_job_goes_on_after_two_time_limits(slurm: Slurm, sandbox: Sandbox) -> None:
    job, results = Job(slurm, sandbox.root), list[str]()
    job.allow(10)
    job.submit()
    for units in (10, 20):
        report = job.report(units)
        assert report["results"][: len(results)] == results
        results = report["results"]
        assert f"mem={len(NODES) * MEMORY_MB}M" in slurm.run("scontrol", "show", "job", job.id)
        set_partition(slurm, "DOWN")
        slurm.run("scontrol", "update", f"JobId={job.id}", "EndTime=now+150")
        job.wait_for_end("PENDING")
        job.allow(units + 10)
        slurm.run("scontrol", "update", f"JobId={job.id}", "TimeLimit=4:00:00")
        set_partition(slurm, "UP")
    report = job.report(UNITS)
    job.wait_for_end("COMPLETED")
    assert (report["results"][:20], job["Restarts"]) == (results, "2")
    assert job.output.count("continued from the archive") == 2
    assert "waits for its run" not in job.output  # each run has given up the archive
    assert "keeps its state in memory" not in job.output  # no matter, with an archive
    allowed = min(65536, resource.getrlimit(resource.RLIMIT_NOFILE)[1])
    nodes = [(files, data.startswith(SCRATCH)) for files, data in report["nodes"]]
    assert nodes == [(allowed, True)] * len(NODES)


@pytest.mark.long
def test_a_job_goes_on_after_the_loss_of_a_node_and_after_scancel(
    slurm: Slurm, sandbox: Sandbox
) -> None:
    job = Job(slurm, sandbox.root)
    job.allow(10)
    job.submit(arguments="--sync")  # these ends are not in order
    first = job.report(10)["results"]

    lost = next(node for node in NODES if node != job["BatchHost"])
    set_partition(slurm, "DOWN")
    slurm.power_off(lost)
    # SLURM itself would wait for five minutes.
    slurm.run("scontrol", "update", f"NodeName={lost}", "State=DOWN", "Reason=silent")
    slurm.replace(lost)
    job.wait_for_end("PENDING")
    job.allow(20)
    set_partition(slurm, "UP")
    second = job.report(20)["results"]
    assert (second[:10], job["Restarts"]) == (first, "1")

    slurm.run("scancel", job.id)
    job.wait_for_end("CANCELLED")
    job.allow(UNITS)
    job.submit("--nodes=1", "--mem=1000")
    report = job.report(UNITS)
    job.wait_for_end("COMPLETED")
    assert report["results"][:20] == second
    resources = report["resources"]
    assert (resources["CPU"], resources["object_store_memory"]) == (1, 300 << 20)
