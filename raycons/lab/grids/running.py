"""Runs a grid from a program or a notebook."""

import asyncio
import contextlib
import os
import sys
import tempfile
import warnings
from collections.abc import Coroutine, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Literal

import uvloop
from rich.console import Console

from raycons.config import RaftSettings, Roles
from raycons.consensus.quorum import QuorumSystem
from raycons.lab.bench.harness.arena import join_ray_and_await_nodes
from raycons.lab.bench.harness.hosts import HostReservation
from raycons.lab.bench.harness.placement import reserve_hosts
from raycons.lab.bench.suite.dispatch import measure_rounds
from raycons.lab.bench.suite.environment import describe_environment
from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.records import ResultStore
from raycons.lab.bench.suite.resuming import open_results, reuse_note
from raycons.lab.bench.suite.runner import begin_suite, missing_rounds
from raycons.lab.grids.breakdowns import explain_protocols
from raycons.lab.grids.planning import plan_grid
from raycons.lab.grids.results import Results
from raycons.lab.grids.workers import simulate_rounds
from raycons.runtime.cluster.ray_connection.connecting import check_not_in_worker, join_or_start_ray


def sweep(
    protocol: str | type | Iterable[str | type] = "raft",
    *,
    roles: Roles | str | Iterable[Any] | None = None,
    quorums: QuorumSystem | str | Iterable[QuorumSystem | str | None] | None = None,
    replicas: int | Iterable[int] | None = None,
    clients: int | Iterable[int] = 64,
    connections: int | Iterable[int | None] | None = 1,
    processes: int | Iterable[int | None] | None = None,
    rate: float | str | Iterable[float | str | None] | None = None,
    max_p99_ms: float | Iterable[float | None] | None = None,
    value_bytes: int | Iterable[int] = 64,
    read_share: float | Iterable[float] = 0.0,
    read_level: str | Iterable[str] = "linearizable",
    conflicts: float | Iterable[float | None] | None = None,
    transport: str | Iterable[str] = "tcp",
    storage: str | Iterable[str] = "disk",
    rtt_ms: float | Iterable[Any] = 0.0,
    members: Iterable[str] | Iterable[Iterable[str] | None] | None = None,
    jitter_ms: float | Iterable[float] = 0.0,
    sync_ms: float | Iterable[float | None] | None = None,
    leader: int | str | Iterable[int | str | None] | None = None,
    down: int | str | Iterable[int | str | None] | None = None,
    election_timeout_ms: float | Iterable[float | None] | None = None,
    heartbeat_ms: float | Iterable[float | None] | None = None,
    raft: RaftSettings | Mapping[str, float] | Iterable[Any] | None = None,
    pre_vote: bool | Iterable[bool] = True,
    fault: str | Iterable[str | None] | None = None,
    settings: Mapping[str, Any] | None = None,
    locations: int | str | Iterable[int | str] | Mapping[Any, float] | None = None,
    backend: Literal["ray", "simulated"] = "ray",
    rounds: int = 3,
    seconds: float | None = None,
    trials: int = 3,
    hosts: int = 1,
    skip_impossible: bool = False,
    out: str | os.PathLike[str] | None = None,
) -> Results:
    """Measure every combination of the parameters on temporary clusters, on Ray or simulated.

    Each parameter from `protocol` to `fault` is a value or a list. If a combination fails, the
    sweep warns and measures the rest. A protocol that lacks a parameter, as Raft lacks `roles`, is
    measured once for all its values.

    The history of each round is checked if the round is simulated or runs a `Node`.

    Args:
        protocol: "raft", "multipaxos", "caspaxos", or a subclass of `Raft`, `MultiPaxos` or `Node`.
        roles: separate roles of MultiPaxos: `Roles`, or the numbers of proposers, acceptors,
            replicas and optionally proxies, such as "2,5,2,0".
        quorums: for MultiPaxos and CASPaxos, a quorum system such as `raycons.Flexible`, or text
            such as "prepare=4,accept=2" or "grid=2x3". None is a majority.
        replicas: the number of members; by default 3, or as many as `members`, `quorums` or a
            table in `rtt_ms` has.
        clients: concurrent clients, each with one operation in flight.
        connections: how many connections the clients share, at most one each. A connection
            batches its clients' requests. None gives each client its own, as in an `Experiment`.
        processes: how many Ray actors share the clients, connections and rate. They run on nodes
            without a member if there are any, and each has at least one client and connection.
            None runs the clients in this process, or with Ray Client in one actor.
        rate: the operations per second of all clients together. They start on schedule, without
            waiting for earlier ones, and latency counts from the scheduled time. "auto" raises
            the rate until the cluster falls behind, confirms the highest sustained rate in a run of
            five times `seconds`, and gives one row per rate.
        max_p99_ms: the budget for each location's p99 latency in the ranking. With `rate="auto"`,
            find the highest rate whose p99 is within this bound. If there is none, the sweep warns,
            and no row is `sustained`.
        value_bytes: the size of each value.
        read_share: the fraction of operations that are reads, from 0 to 1.
        read_level: "linearizable", "session" or "stale". Only linearizable reads are checked.
        conflicts: the fraction of operations on one hot key, from 0 to 1. The others use the
            client's own key.
        transport: "tcp" or "actor".
        storage: "disk" or "memory".
        rtt_ms: the added round-trip time between places: a number, a matrix, or a list of pairs.
        members: the place of each member, by its label in `rtt_ms`, or a list of such lists. A
            place can repeat. By default, each place has one member.
        jitter_ms: each message between members takes up to this much longer, uniformly at random.
        sync_ms: the duration of each simulated sync. On Ray, it is added to the real duration.
        leader: the member that leads: its number, from 1, or its label in `rtt_ms`. With a matrix,
            it defaults to the first member that can lead. Otherwise the election decides. A `Node`
            chooses its own leader, which then swaps places with that member. "each" measures every
            member that can lead.
        down: a place whose members are killed before the load is measured; its clients continue.
            "each" is each member's place in turn. It does not apply to a `fault`.
        election_timeout_ms: the shortest election timeout; the heartbeat interval scales with it.
            None is the transport's default, or with `members` at least three round trips.
        heartbeat_ms: the time between heartbeats.
        raft: the other settings of Raft and MultiPaxos: `RaftSettings`, or a dictionary of them.
        pre_vote: if False, elections work as in the papers; see `Experiment`.
        fault: None measures throughput and latency. "kill", "pause", "partition" and "transfer"
            hit the leader under the same load, and measure the failover time. Without a leader,
            they hit the member that the clients use.
        settings: a value or a list for class attributes of your protocols, by name. Each is an axis
            and a column of its own.
        locations: the places of the clients: "all", a list, or a dictionary with weights. A place
            needs no member, and has at least one client and one connection. This is not an axis.
            By default, clients have no added delay.
        backend: "ray" uses the running Ray cluster or starts one. "simulated" measures failovers,
            latency and messages in virtual time, on all cores, or on the Ray cluster if there is
            one. CPU time is free there, so it refuses `rate="auto"`, `processes`, `value_bytes`,
            `transport`, `storage` and `hosts`.
        rounds: how many times to measure each combination. The combinations alternate.
        seconds: the duration of a round without a fault, after a warm-up. By default it is 2, and a
            simulation continues until each location has the 100 samples that a p99 needs.
        trials: the number of faults in a round with a fault.
        hosts: wait until this many Ray nodes can hold members. Spot nodes do not count. An
            autoscaler adds the missing ones, and keeps them until the sweep ends.
        skip_impossible: skip impossible combinations with a warning, instead of raising.
        out: the folder for the results; by default a new temporary one. Repeat the call with the
            same folder to resume an interrupted sweep, or to add `rounds` or values.

    Raises:
        BadArgument: a value is invalid, a combination is impossible, or `out` holds something
            else. Nothing has been measured.
        ClusterError: the `hosts` did not join within 15 minutes.
    """
    grid = dict(locals())  # a copy, because a debugger updates the original
    del grid["out"]
    plan = plan_grid(grid)
    with contextlib.ExitStack() as stack:
        machines = 1 if plan.is_simulated else _join_ray(plan, stack)
        measure = simulate_rounds if plan.is_simulated else measure_rounds
        folder = tempfile.mkdtemp(prefix="raycons-results-") if out is None else out
        records = open_results(Path(folder).expanduser().absolute())
        begin_suite(records, plan, describe_environment(machines))
        stack.enter_context(records.lock())
        missing = missing_rounds(plan, records)
        if reused := reuse_note(plan, records, missing):
            sys.stderr.write(f"raycons: {reused}\n")
        try:
            if missing:
                _run(measure(missing, records, console := Console(stderr=True)))
                _run(explain_protocols(plan, records, console))
        except KeyboardInterrupt as interrupt:
            interrupt.add_note(f"To resume, repeat the sweep with out={str(records.path)!r}.")
            raise
    results = Results(records.path)
    for message in (*results.failures, *_searches_without_rate(records), *_violations(records)):
        warnings.warn(message, stacklevel=2)
    return results


def _join_ray(plan: Plan, stack: contextlib.ExitStack) -> int:
    """Wait for the plan's hosts, and keep them until the stack closes; returns their number."""
    check_not_in_worker("raycons.lab.sweep")
    join_or_start_ray()
    machines = _run(reserve_hosts(stack.enter_context(HostReservation()), plan))
    join_ray_and_await_nodes()
    return machines


def _searches_without_rate(records: ResultStore) -> Iterator[str]:
    for result in records.results():
        if empty := [one for one in result.rounds if one.confirmed_rate == 0]:
            bound, lowest = result.case.parameters.get("max_p99_ms"), empty[0].steps[0]
            within = f" within max_p99_ms={bound:g}" if bound else ""
            p99_ms = lowest.figures.get("p99_ms")
            yield (
                f"{result.case.name} sustained no rate{within} in {len(empty)} of"
                f" {len(result.rounds)} rounds, not even {lowest.rate:g} operations per second"
                + (f", where the p99 was {p99_ms:g} ms" if p99_ms else "")
            )


def _violations(records: ResultStore) -> Iterator[str]:
    """One message per protocol."""
    seen = set()
    for result in records.results():
        if result.violation and (protocol := result.case.parameters["protocol"]) not in seen:
            seen.add(protocol)
            yield f"{protocol} is not safe in {result.case.name}. {result.violation.explanation}"


def _run[T](work: Coroutine[Any, Any, T]) -> T:
    """Run `work` in a thread, because a notebook's own thread already has an event loop.

    An interrupt cancels it, and waits until it has removed its clusters.
    """
    loop = uvloop.new_event_loop()
    task = loop.create_task(work)

    def run() -> T:
        with asyncio.Runner(loop_factory=lambda: loop):
            return loop.run_until_complete(task)

    with ThreadPoolExecutor(1, "raycons-sweep") as thread:
        try:
            return thread.submit(run).result()
        finally:
            with contextlib.suppress(RuntimeError):  # the loop is closed: the work has ended
                loop.call_soon_threadsafe(task.cancel)
