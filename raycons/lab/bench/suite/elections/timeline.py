"""Records one failover as clients see it: when each write was acknowledged."""

import asyncio

import numpy as np

from raycons.errors import ClusterError, RayconsError
from raycons.lab.bench.availability.failover import TRIAL_TIMEOUT_S, Write
from raycons.lab.bench.availability.faults import LeaderFaultInjector
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.workload import in_background
from raycons.lab.bench.suite.records import Samples
from raycons.lab.bench.suite.runner import Measurement
from raycons.runtime.member.clock import boottime

CLIENTS = 16
PAUSE_S = 0.005  # after a failed write
STEPS_PER_SECOND = 1 << 16  # the resolution of the recorded times, which improves their compression


async def record_acknowledgements(
    write: Write,
    faults: LeaderFaultInjector,
    *,
    before_s: float,
    after_s: float,
    clients: int = CLIENTS,
) -> Measurement:
    """Have clients write without a pause, and inject one fault into the serving member.

    Args:
        write: performs a write of client number n.
        faults: the kind of fault, and the cluster.
        before_s: how long clients write before the fault.
        after_s: how long the fault lasts, and how long clients write after its end.
        clients: how many clients write at the same time.

    Raises:
        ClusterError: no write was acknowledged after the fault, or not all replicas served before
            it, or afterwards.
    """
    await faults.wait_until_ready()
    begin = boottime()
    acknowledged: list[float] = []
    served = asyncio.Event()

    async def client(number: int) -> None:
        with collector_paused():
            while True:
                try:
                    await write(number)
                except RayconsError:
                    await asyncio.sleep(PAUSE_S)
                else:
                    acknowledged.append(boottime() - begin)
                    served.set()

    async with in_background(*map(client, range(clients))):
        await asyncio.sleep(before_s / 2)
        fault = faults.make(await faults.wait_until_ready())
        await asyncio.sleep(before_s / 2)  # because a request for the status disturbs the members
        fault_at_s = boottime() - begin
        try:
            await fault.inject()
            await asyncio.sleep(after_s)
        finally:
            await fault.heal()
        await asyncio.sleep(after_s)
        await faults.wait_until_healthy()
        served.clear()  # a silence that has not ended yet would be missing
        try:
            await asyncio.wait_for(served.wait(), TRIAL_TIMEOUT_S)
        except TimeoutError:
            raise ClusterError.timed_out(
                f"no write was acknowledged within {TRIAL_TIMEOUT_S:g} s after the fault ended"
            ) from None
    return failover_measurement(np.array(acknowledged), fault_at_s)


def failover_measurement(acknowledged_s: Samples, fault_at_s: float) -> Measurement:
    """The figures of one failover.

    >>> failover_measurement(np.array([0.9, 1.0, 1.3, 1.35]), fault_at_s=1.1).figures
    {'fault_at_s': 1.1, 'silence_ms': 300.0}
    """
    after = int(np.searchsorted(acknowledged_s, fault_at_s))
    around = acknowledged_s[max(after - 1, 0) :]
    if len(around) < 2:
        raise ClusterError(
            "no write was acknowledged after the fault, so the failover cannot be measured"
        )
    silence_s = float(np.diff(around).max())
    return Measurement(
        figures={"fault_at_s": round(fault_at_s, 4), "silence_ms": round(1e3 * silence_s, 1)},
        samples=np.round(acknowledged_s * STEPS_PER_SECOND) / STEPS_PER_SECOND,
    )
