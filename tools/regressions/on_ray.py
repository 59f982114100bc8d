"""Programs on real clusters, which share one local Ray instance."""

import asyncio
import logging
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack
from functools import partial
from itertools import product
from pathlib import Path
from typing import Any
from zlib import crc32

import ray

import raycons
from raycons import aio
from tools.regressions.comparison import Outcome

SIZES = {"100B": 100, "20kB": 20_000, "1MB": 1_000_000}
MAX_OPERATIONS, MAX_BYTES, SINGLE_OPERATIONS = 500, 10_000_000, 4  # of one program
TIMEOUT_S = 180.0
# On a busy host, retries and elections would add work and reorder writes.
CLIENT = raycons.ClientSettings(
    timeout_s=TIMEOUT_S, attempt_timeout_s=60, last_attempt_timeout_s=60, silence_s=60
)
PATIENT = raycons.RaftSettings(election_timeout_s=5)
CLUSTERS: dict[str, dict[str, Any]] = {
    "raft": {"replicas": 1},  # a single member holds no elections, so it can keep the defaults
    "multipaxos": {"replicas": 3, "raft": PATIENT},
    "caspaxos": {"replicas": 3},
}
# Replicating large values takes long, and most of the code that handles them is shared.
SIZES_OF = {"raft": list(SIZES), "multipaxos": ["20kB"], "caspaxos": ["100B"]}

# Operation number `n` of a program, given the prefix of its keys. The key `p` holds the value `v`.
Operation = Callable[[aio.AsyncKv[bytes], str, int, bytes], Awaitable[object]]
OPERATIONS: dict[str, Operation] = {
    "put": lambda kv, p, n, v: kv.put(f"{p}/{n}", v),
    "get": lambda kv, p, n, v: kv.get(p),
    "delete": lambda kv, p, n, v: kv.delete(f"{p}/{n}"),
    "append": lambda kv, p, n, v: kv.append(p, b" %d" % n),
    "transaction": lambda kv, p, n, v: (
        kv.txn().when(kv.key(p).version == 1).then(kv.op.put(f"{p}/{n}", b"1")).commit()
    ),
}


class Clusters(ExitStack):
    """Starts Ray and each cluster at their first use. Only the latest cluster keeps running."""

    _running: raycons.Cluster | None = None

    def get(self, protocol: Any) -> raycons.Cluster:
        """The cluster with this protocol."""
        if not ray.is_initialized():
            try:
                ray.init("local", num_cpus=2, include_dashboard=False, logging_level=logging.ERROR)
            except Exception as error:  # no outcome of a program, and the next would wait again
                raise SystemExit(f"Ray did not start: {error}") from error
            self.callback(ray.shutdown)
        if self._running and self._running.name != protocol:
            raycons.stop(self._running.name, destroy=True, timeout=TIMEOUT_S)
            self._running = None
        self._running = self._running or raycons.start(
            protocol, protocol=protocol, client=CLIENT, timeout=TIMEOUT_S, **CLUSTERS[protocol]
        )
        return self._running


def programs(clusters: Clusters) -> Iterator[tuple[str, Callable[[], Outcome]]]:
    """Each program with its name."""

    def run(protocol: str, program: Callable[..., Awaitable[Outcome]], *arguments: Any) -> Outcome:
        async def main() -> Outcome:
            async with await aio.connect(protocol, client=CLIENT, timeout=TIMEOUT_S) as cluster:
                return await program(cluster, *arguments)

        clusters.get(protocol)
        return asyncio.run(main())

    for protocol, sizes in SIZES_OF.items():
        has_log = protocol != "caspaxos"
        for operation, style, size in product(OPERATIONS, ("single", "gathered"), sizes):
            if has_log or operation in ("put", "get", "delete"):
                name = f"{protocol} {operation} {style} {size}"
                yield name, partial(run, protocol, keys, name, operation, style, SIZES[size])
        for program, size in product((queue, watches) if has_log else (), sizes):
            name = f"{protocol} {program.__name__} {size}"
            yield name, partial(run, protocol, program, name, SIZES[size])
        for failures in FAILURES if protocol == "raft" else ():
            yield f"{protocol} job {failures}", partial(job, clusters, failures)


async def keys(
    cluster: aio.AsyncCluster, name: str, operation: str, style: str, size: int
) -> Outcome:
    """Repeat one operation, either one call at a time or all at once."""
    kv, value = cluster.kv(), b"#" * size
    count = MAX_OPERATIONS if operation == "transaction" else min(MAX_OPERATIONS, MAX_BYTES // size)
    numbers = range(SINGLE_OPERATIONS if style == "single" else count)
    await kv.put(name, value)
    if operation == "delete":
        await asyncio.gather(*(kv.put(f"{name}/{n}", value) for n in numbers))
    before = await _commit(cluster)
    calls = (OPERATIONS[operation](kv, name, n, value) for n in numbers)
    answers = [await it for it in calls] if style == "single" else await asyncio.gather(*calls)
    work = {"log entries": await _commit(cluster) - before}
    appended = (await kv.get(name, default=b"")).split()[1:]
    stored = await asyncio.gather(*(kv.get(f"{name}/{n}") for n in numbers))
    results = {
        # The other operations return revisions, which depend on the earlier programs.
        "answers": _digest(answers) if operation in ("get", "delete") else None,
        "stored": _digest([*stored, *sorted(appended)]),
        "in order": appended == sorted(appended, key=int),
    }
    return Outcome(results, work)


async def queue(cluster: aio.AsyncCluster, name: str, size: int) -> Outcome:
    """One worker drains a queue, in which every fourth item fails."""
    items, calls = cluster.queue(name, attempts=2), []

    async def handle(item: tuple[int, bytes]) -> None:
        calls.append(item[0])
        if item[0] % 4 == 0:
            raise ValueError("bad item")

    before = await _commit(cluster)
    await items.put_all((n, b"#" * size) for n in range(8))
    done = await items.work(handle, timeout=0)
    work = {"log entries": await _commit(cluster) - before, "function calls": len(calls)}
    return Outcome({"done": done, "failed": (await items.length()).failed}, work)


async def watches(cluster: aio.AsyncCluster, name: str, size: int) -> Outcome:
    """Watches wait, while their event loop is busy with the writes and a compaction."""
    kv, watched = cluster.kv(), [f"{name}/{n}" for n in range(16)]
    revision = await kv.put(name, b"")
    changes = [anext(kv.watch(key=key, after=revision)) for key in watched]
    waiting = asyncio.gather(*changes, return_exceptions=True)
    for _ in watched:  # these round trips follow the watches' requests to the member
        await kv.get(name)
    with raycons.connect(cluster.name, client=CLIENT, timeout=TIMEOUT_S) as blocking:
        writer = blocking.kv()
        writer.compact(max(writer.put(key, b"#" * size) for key in watched))
    return Outcome({"received": sorted({type(each).__name__ for each in await waiting})})


# The input that breaks its worker, and the inputs that always fail.
FAILURES = {
    "healthy": (None, range(0)),
    "bad inputs": (None, range(50, 120, 5)),
    "broken worker": (10, range(0)),
    "broken worker and bad inputs": (10, range(50, 120, 5)),
}


def job(clusters: Clusters, failures: str) -> Outcome:
    """Map a model over a few inputs, with one worker at a time."""
    cluster, (breaking, bad) = clusters.get("raft"), FAILURES[failures]
    log = Path(clusters.enter_context(tempfile.TemporaryDirectory()), "log")

    def note(event: str) -> None:
        with log.open("a") as file:
            print(event, file=file)

    class Model:
        def __init__(self) -> None:
            self.is_broken = False
            note("load")

        def __call__(self, number: int) -> int:
            note("call")
            self.is_broken |= number == breaking
            if self.is_broken or number in bad:
                raise ValueError("bad input")
            return number

    name = failures.replace(" ", "-")
    outputs = cluster.map(
        name, Model, range(120), parallel=1, attempts=2, delay=1, errors="return", bar=False
    )
    failed = [number for number, output in enumerate(outputs) if output != number]
    events = log.read_text().split()
    work = {"model loads": events.count("load"), "function calls": events.count("call")}
    return Outcome({"failed": failed}, work)


async def _commit(cluster: aio.AsyncCluster) -> int:
    """The commit index. A status has none if the leader has answered too late."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            status = await cluster.status(timeout=TIMEOUT_S)
            if status.leader or cluster.name == "caspaxos":
                return status.commit


def _digest(values: list[Any]) -> int:
    return crc32(repr([crc32(it) if isinstance(it, bytes) else it for it in values]).encode())
