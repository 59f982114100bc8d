"""PySyncObj at its best, for the comparison with a replicated class.

Its caller is the leader's own process, each call starts in the callback of the last one, and its
journal is never synced. All of that favors PySyncObj.
"""

import asyncio
import contextlib
import itertools
import signal
import time
from array import array
from collections.abc import AsyncIterator, Iterator
from typing import Any

from raycons import RaftSettings
from raycons.errors import ClusterError
from raycons.lab.bench.availability.failover import SETTLE_S, RecoveryTimer, Writer
from raycons.lab.bench.harness.collector import collector_paused
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.bench.harness.workload import ClosedLoopResult, closed_loop_result
from raycons.lab.bench.keys.loads import KEYS, WARM_UP_S
from raycons.lab.bench.suite.peers import syncobj
from raycons.lab.bench.suite.peers.processes import ProcessGroup
from raycons.lab.bench.suite.peers.syncobj import Settings

NAMES = [b"bench/%d" % number for number in range(KEYS)]
VALUE = b"x" * 64
ANSWER_TIMEOUT_S = 60
RARE_COMPACTION = {"logCompactionMinEntries": 100_000}
# Only the leader's settings matter, because a follower wakes up for each message.
TUNINGS: list[Settings] = [
    syncobj.UNBATCHED_SETTINGS,
    *(
        {"appendEntriesPeriod": period_s, "autoTickPeriod": tick_s}
        for period_s in (0.002, 0.001, 0.0005, 0.0002)
        for tick_s in (0.001, 0)
    ),
]


class Leader:
    """The leader's replica, in this process. It has the default settings while it is idle."""

    def __init__(self, table: Any) -> None:
        self._table = table

    async def best_tuning(self, clients: int, seconds: float) -> Settings:
        """Try each of the tunings, and return the fastest."""
        rates = [(await self.load(it, clients, seconds)).operations_per_second for it in TUNINGS]
        return TUNINGS[rates.index(max(rates))]

    async def load(self, tuning: Settings, clients: int, seconds: float) -> ClosedLoopResult:
        """A closed loop in PySyncObj's own thread, which is faster than one in the event loop."""
        loop, put, keys = asyncio.get_running_loop(), self._table.put, itertools.cycle(NAMES)
        begin = time.perf_counter() + WARM_UP_S
        end = begin + seconds

        async def client() -> array[float]:
            timeline, ended = array("d"), loop.create_future()

            def again(_: object = None, failure: int = 0) -> None:
                timeline.append(now := time.perf_counter())
                if now < end and not failure:
                    put(next(keys), VALUE, callback=again)
                else:
                    loop.call_soon_threadsafe(ended.set_result, failure)

            again()
            if failure := await asyncio.wait_for(ended, seconds + ANSWER_TIMEOUT_S):
                raise ClusterError(f"PySyncObj refused a command, reason {failure}")
            return timeline

        with collector_paused(), self._tuned(tuning):
            timelines = await asyncio.gather(*(client() for _ in range(clients)))
        return closed_loop_result(timelines, begin, end)

    @contextlib.contextmanager
    def _tuned(self, tuning: Settings) -> Iterator[None]:
        settings = vars(self._table.conf)
        idle = settings.copy()
        settings.update(tuning)
        try:
            yield
        finally:
            settings.update(idle)


@contextlib.asynccontextmanager
async def leader() -> AsyncIterator[Leader]:
    """Start three replicas, of which this process's leads."""
    # Only a replica that starts without batching can wake its thread for a new command.
    own = RARE_COMPACTION | syncobj.UNBATCHED_SETTINGS
    with scratch_directory("syncobj") as folder, ProcessGroup("PySyncObj", folder) as processes:
        async with syncobj.replicas(processes, own, RARE_COMPACTION, journal=True) as (table, _):
            await syncobj.wait_until_leads(processes, table)
            table.conf.appendEntriesUseBatch = True
            yield Leader(table)


class Kill:
    """The `Fault` that kills one process of a group."""

    def __init__(self, processes: ProcessGroup, name: str) -> None:
        self._processes, self._name = processes, name

    async def inject(self) -> None:
        """Send the signal."""
        self._processes.send_signal(self._name, signal.SIGKILL)


async def outage_s() -> float:
    """Kill the leader of a new group with the election timeouts of raycons; see `failover`."""
    least_s = RaftSettings().election_timeout_s
    fast = syncobj.BATCHED_SETTINGS | {"raftMinTimeout": least_s, "raftMaxTimeout": 2 * least_s}
    patient = fast | {"raftMinTimeout": 60, "raftMaxTimeout": 61, "connectionTimeout": 62}
    recovery = RecoveryTimer()
    with scratch_directory("syncobj") as folder, ProcessGroup("PySyncObj", folder) as processes:
        async with syncobj.replicas(processes, patient, fast, journal=True) as (table, names):

            async def other_leader() -> str | None:
                return names.get(str(table.getStatus()["leader"]))

            await processes.wait_until_ready(other_leader)
            put = syncobj.client_of(table).put
            writer = Writer(lambda number: put(NAMES[number % KEYS], VALUE), recovery)
            writing = asyncio.create_task(writer.run())
            try:
                await asyncio.sleep(SETTLE_S)
                name = await processes.wait_until_ready(other_leader)
                vars(table.conf).update(fast)  # so that both survivors campaign
                await asyncio.sleep(least_s / 2)
                kill: Any = Kill(processes, name)
                return (await recovery.after(kill)).seconds
            finally:
                writing.cancel()
                await asyncio.gather(writing, return_exceptions=True)
