"""Reads the CPU time of a process and its host. Members import this, so it imports little."""

import platform
import time
from typing import NamedTuple

import psutil

from raycons.runtime.system.disks import boot_id
from raycons.runtime.system.own import allowed_cores, cpu_quota

# Without interrupts, which the measured messages and syncs cause. Steal is other virtual machines.
BUSY = ("user", "nice", "system", "steal")
INTERRUPTS = ("irq", "softirq")


class Probe(NamedTuple):
    """The CPU time of one process, and of the cores on which it may run."""

    is_member: bool
    node: str
    host: str
    kernel: str  # equal for containers on one machine
    cpus: tuple[int, ...]
    quota: float  # of its container, in cores
    at_s: float
    own_s: float
    busy_s: float
    interrupts_s: float = 0.0

    @property
    def cores(self) -> float:
        """How many cores the process may use."""
        return min(self.quota, len(self.cpus))

    def shares_cores_with(self, other: Probe) -> bool:
        """Whether the two compete. A container with a quota has a share of its own."""
        if self.quota < len(self.cpus):
            return self.node == other.node
        return (self.kernel, self.cpus) == (other.kernel, other.cpus)


def probe(_actor: object, is_member: bool) -> Probe:
    """Probe this process."""
    import ray

    times = psutil.cpu_times(percpu=True)
    allowed = allowed_cores()
    cpus = tuple(cpu for cpu in range(len(times)) if cpu in allowed) or tuple(range(len(times)))
    address = ray.util.get_node_ip_address()  # type: ignore[no-untyped-call]
    return Probe(
        is_member=is_member,
        node=ray.get_runtime_context().get_node_id(),
        host=f"{platform.node()} ({address})",
        kernel=boot_id() or platform.node(),
        cpus=cpus,
        quota=cpu_quota() or len(cpus),
        at_s=time.monotonic(),
        own_s=time.process_time(),
        busy_s=sum(getattr(times[cpu], kind, 0.0) for cpu in cpus for kind in BUSY),
        interrupts_s=sum(getattr(times[cpu], kind, 0.0) for cpu in cpus for kind in INTERRUPTS),
    )
