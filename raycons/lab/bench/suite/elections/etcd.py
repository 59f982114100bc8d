"""Measures etcd's failover with the same client pattern and timer as that of raycons.

The client writes to a follower, which forwards to the leader. So it never has to reconnect, which
is etcd's best case. Each trial has a new cluster.
"""

import asyncio
import signal
from typing import NamedTuple

import numpy as np

from raycons.errors import Unavailable
from raycons.lab.bench.availability.failover import SETTLE_S, RecoveryTimer, Writer, milliseconds
from raycons.lab.bench.availability.faults import FaultKind
from raycons.lab.bench.harness.placement import require_single_host
from raycons.lab.bench.harness.store_folders import store_folder
from raycons.lab.bench.suite.elections.cases import EtcdElectionCase
from raycons.lab.bench.suite.loads.cases import DEFAULT_VALUE_BYTES
from raycons.lab.bench.suite.loads.table import RECORDS
from raycons.lab.bench.suite.peers import etcd
from raycons.lab.bench.suite.peers.processes import ProcessGroup
from raycons.lab.bench.suite.peers.serving import worker_niceness
from raycons.lab.bench.suite.runner import Measurement
from raycons.lab.chaos.hosts import LocalHosts
from raycons.runtime.transport.contract import Address

SIGNALS = {"kill": signal.SIGKILL, "pause": signal.SIGSTOP}
# etcd randomizes its timeout in whole heartbeats. This is its default ratio.
HEARTBEATS_PER_TIMEOUT = 10


class _Signal(NamedTuple):
    processes: ProcessGroup
    member: str
    number: signal.Signals

    async def inject(self) -> None:
        self.processes.send_signal(self.member, self.number)

    async def heal(self) -> None:
        """Do nothing, because the cluster ends with the trial."""


async def measure(planned: EtcdElectionCase) -> Measurement:
    """Measure a round. Raises NotMeasurable without etcd, or in a Ray of several hosts."""
    await require_single_host()
    niceness = await worker_niceness()
    times_s = [
        await measure_trial(planned.fault, planned.timeout_ms, niceness)
        for _ in range(planned.trials)
    ]
    times = milliseconds(times_s)
    return Measurement({"p50_ms": times.p50, "max_ms": times.max}, np.array(times.samples) / 1e3)


async def measure_trial(
    fault: FaultKind, timeout_ms: int, niceness: int, hosts: LocalHosts | None = None
) -> float:
    """The duration of one failover of a new cluster in seconds, on this host or on `hosts`."""
    async with store_folder("etcd") as folder:
        with ProcessGroup("etcd", folder, niceness) as processes:
            members = etcd.start_members(
                processes,
                "--pre-vote=true",
                f"--election-timeout={timeout_ms}",
                f"--heartbeat-interval={timeout_ms // HEARTBEATS_PER_TIMEOUT}",
                hosts=hosts,
            )
            return await _fail_leader(fault, processes, members)


async def _fail_leader(kind: FaultKind, processes: ProcessGroup, members: list[Address]) -> float:
    leader = members.index(await processes.wait_until_ready(lambda: etcd.find_leader(members)))
    follower = members[leader - 1]
    async with etcd.connect_client(follower.port, follower.host) as client:

        async def write(number: int) -> None:
            try:
                await client.put(b"bench/%d" % (number % RECORDS), b"x" * DEFAULT_VALUE_BYTES)
            except ConnectionError as error:
                raise Unavailable(str(error)) from error

        recovery = RecoveryTimer()
        writing = asyncio.create_task(Writer(write, recovery).run())
        try:
            await asyncio.sleep(SETTLE_S)
            if await etcd.find_leader(members) != members[leader]:
                raise Unavailable("etcd changed its leader without a fault: the host is too busy")
            fault = _Signal(processes, etcd.MEMBERS[leader], SIGNALS[kind])
            return (await recovery.after(fault)).seconds
        finally:
            writing.cancel()
            await asyncio.gather(writing, return_exceptions=True)
