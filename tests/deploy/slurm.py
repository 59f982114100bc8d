"""Debian's SLURM on virtual hosts: a controller and three nodes.

Each host has its own network, processes, name and /tmp. SLURM's programs appear in /usr only on
these hosts, and its configuration is in the test's folder, so nothing stays on this computer.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from raycons.lab.chaos.namespaces import Namespaces
from raycons.runtime.system import processes
from tests.waiting import eventually

PROJECT = Path(__file__).parents[2]
PACKAGES = Path(sys.prefix, "slurm", "root")  # `make slurm` unpacks them
CONTROLLER, NODES = "controller", ("n1", "n2", "n3")
MEMORY_MB = 4000
OPEN_FILES = 1024  # the usual soft limit
SCRATCH = "/tmp/localscratch/someone.12345678.0"  # on each node's own disk
WITHIN_S = 600.0

# proctrack/linuxproc finds a job's processes by their parents, so it loses every daemon.
CONFIGURATION = """
ClusterName=test
SlurmctldHost=controller
SlurmUser=root
AuthInfo=socket={folder}/munge.socket,cred_expire=10
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
DefMemPerCPU=100
PropagateResourceLimits=NONE
KillOnBadExit=1
KillWait=60
MessageTimeout=60
SchedulerParameters=sched_interval=2
SlurmdParameters=config_overrides
StateSaveLocation=/tmp/state
SlurmdSpoolDir=/tmp/spool
SlurmctldPidFile=/tmp/slurmctld.pid
SlurmdPidFile=/tmp/slurmd.pid
NodeName=n[1-3] CPUs=1 RealMemory={memory_mb}
PartitionName=all Nodes=ALL Default=YES
"""


class Slurm:
    """The hosts, which share `folder`. They end with `space`."""

    def __init__(self, space: Namespaces, folder: Path, environment: Mapping[str, str]) -> None:
        assert PACKAGES.exists(), "SLURM is missing: run `make slurm`"
        self._space = space
        self._folder = folder
        self._addresses = dict(zip((CONTROLLER, *NODES), space.addresses, strict=True))
        self._environment = {**environment, "SLURM_CONF": str(folder / "slurm.conf")}
        self._environment["PATH"] += ":/usr/sbin"
        self._hosts: dict[str, subprocess.Popen[bytes]] = {}

    def start(self) -> None:
        folder = self._folder
        (folder / "slurm.conf").write_text(CONFIGURATION.format(folder=folder, memory_mb=MEMORY_MB))
        # This plugin touches no cgroup unless a job uses one.
        (folder / "cgroup.conf").write_text("CgroupPlugin=cgroup/v1\n")
        names = "".join(f"{address} {name}\n" for name, address in self._addresses.items())
        (folder / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (folder / "munge.key").write_bytes(os.urandom(128))
        (folder / "munge.key").chmod(0o600)
        files = (f"--{it}-file={folder}/munge.{it}" for it in ("key", "log", "pid", "seed"))
        munged = shlex.join(["munged", "--force", f"--socket={folder}/munge.socket", *files])
        self._boot(CONTROLLER, f"{munged}; slurmctld -D")
        eventually((folder / "munge.pid").exists, what="munged")
        for node in NODES:
            self._boot(node, "slurmd -D")
        self._wait_until_idle()

    def stop(self) -> None:
        for host in [*self._hosts]:
            self.power_off(host)

    def run(self, *words: str) -> str:
        """Run a command on the controller, in the shared folder; returns its output."""
        inside = f"--mount=/proc/{self._hosts[CONTROLLER].pid}/ns/mnt"
        command = "nsenter", inside, "env", f"--chdir={self._folder}", *words
        done = subprocess.run(
            self._space.command(self._addresses[CONTROLLER], *command),
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=WITHIN_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def job(self, job: str) -> dict[str, str]:
        """The fields of `scontrol show job`."""
        return dict(re.findall(r"(\w+)=(\S*)", self.run("scontrol", "show", "job", job)))

    def leftovers(self) -> list[str]:
        """The processes on the nodes that are not SLURM's, and the files of Ray and raycons."""
        pids = [pid for node in NODES for pid in processes.descendants(self._hosts[node].pid)[1:]]
        found = [" ".join(processes.arguments(pid)) for pid in pids]
        for node in NODES:
            disk = self._disk(node)
            found += map(str, [*disk.glob("ray-*"), *disk.glob("localscratch/*/*/raycons/*")])
        return [each for each in found if each and not each.startswith("slurmd ")]

    def power_off(self, host: str) -> None:
        self._space.kill(self._addresses[host])
        self._hosts.pop(host).wait(WITHIN_S)

    def replace(self, node: str) -> None:
        """Bring a node that is down back, with an empty disk."""
        shutil.rmtree(self._disk(node))
        self._boot(node, "slurmd -D")
        self.run("scontrol", "update", f"NodeName={node}", "State=RESUME")

    def _wait_until_idle(self) -> None:
        def are_idle() -> bool:
            assert all(host.poll() is None for host in self._hosts.values()), "a daemon has ended"
            return self.run("sinfo", "--noheader", "--format=%D %t") == f"{len(NODES)} idle"

        eventually(are_idle, within_s=WITHIN_S, what="idle nodes")

    def _disk(self, host: str) -> Path:
        return self._folder / "disks" / host

    def _boot(self, host: str, daemons: str) -> None:
        disk = self._disk(host)
        (disk / Path(SCRATCH).relative_to("/tmp")).mkdir(parents=True)
        (disk / "spool").mkdir()
        commands: list[tuple[object, ...]] = [
            ("hostname", host),
            ("mount", "--bind", self._folder / "hosts", "/etc/hosts"),
            ("mount", "-t", "tmpfs", "tmpfs", "/dev/shm"),
            ("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={PACKAGES}/usr:/usr", "/usr"),
        ]
        for shared in (self._folder, PROJECT, Path(sys.prefix), Path(sys.base_prefix)):
            if shared.is_relative_to("/tmp"):  # the host's own /tmp would hide it
                place = disk / shared.relative_to("/tmp")
                commands += [("mkdir", "-p", place), ("mount", "--bind", shared, place)]
        commands += [("mount", "--rbind", disk, "/tmp"), ("ulimit", "-Sn", OPEN_FILES)]
        script = "; ".join(shlex.join(map(str, each)) for each in commands)
        alone = "unshare", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"
        # The shell stays, as the process that adopts orphans.
        words = *alone, "bash", "-ec", f"{script}; {daemons} & wait"
        with (self._folder / f"{host}.log").open("ab") as log:
            self._hosts[host] = subprocess.Popen(
                self._space.command(self._addresses[host], *words),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=self._environment,
            )
