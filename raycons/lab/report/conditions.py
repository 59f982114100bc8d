"""Where and with which settings members and clients ran, and what distorted their results."""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Sequence

from raycons.lab.bench.suite.records import NodeUse, Result
from raycons.lab.report.formatting import with_spread
from raycons.lab.report.loading import LoadedSuite
from raycons.lab.report.parts import Table
from raycons.lab.report.searches import is_search
from raycons.util.formatting import format_bytes, format_number

MAX_OTHER_LOAD_PERCENT = 25.0  # Ray and the kernel alone take about 10 % of two cores
MAX_DISTURBED_SHARE = 0.2  # of the rounds; medians absorb a few
SETTINGS = {
    "seconds": "{} s of load",
    "slices": "split into {} alternating time slices",
    "warm_up_s": "a warm-up of {} s",
    "before_s": "{} s before the fault",
    "after_s": "{} s after it",
    "trials": "{} faults",
    "changes": "{} changes",
    "keys": "{} keys",
    "heartbeat_ms": "a heartbeat every {} ms",
}


def distortions(reading: LoadedSuite) -> list[str]:
    """Warnings about too few cores and other load, for the top of the report."""
    if reading.is_simulated:
        return []
    nodes = _nodes(reading)
    if not nodes:
        return list(_estimated_distortions(reading))
    crowded: dict[str, list[str]] = {}  # hosts by fact
    disturbed = []
    for uses in nodes:
        host, cores, most = uses[0].host, uses[0].cores, max(use.processes for use in uses)
        if most > cores:
            crowded.setdefault(f"up to {most} processes shared {cores:g} cores", []).append(host)
        busy = sum(use.other_load_percent > MAX_OTHER_LOAD_PERCENT for use in uses)
        if busy > MAX_DISTURBED_SHARE * len(uses):
            disturbed.append((busy, len(uses), host))
    facts = [
        f"{fact} on {hosts[0] if len({*hosts}) == 1 else f'{len({*hosts})} hosts'}"
        for fact, hosts in crowded.items()
    ]
    worst = [
        f"other programs used more than {MAX_OTHER_LOAD_PERCENT:g} % of the cores of {host} in"
        f" {busy} of {total} measurements{', and of other hosts too' * (len(disturbed) > 1)}"
        for busy, total, host in sorted(disturbed)[-1:]
    ]
    return [*_too_few_cores(facts), *_other_load(worst)]


def round_settings(results: Sequence[Result]) -> list[str]:
    """A sentence on the duration, keys and heartbeat of a round; empty if none was recorded."""
    parts = []
    for name, words in SETTINGS.items():
        if values := sorted({one.settings[name] for one in results if name in one.settings}):
            part = words.format(" or ".join(f"{value:,g}" for value in values))
            if name == "seconds" and any(map(is_search, results)):
                part += " per rate"
            parts.append(part.removesuffix("s") if part in ("1 faults", "1 keys") else part)
    return [f"Each round: {', '.join(parts)}."] if parts else []


def disks(reading: LoadedSuite) -> list[str]:
    """A sentence that names the disks of the members' stores; empty if they used none."""
    if not (found := store_disks(reading)):
        return []
    named = (f"{disk} ({format_number(sync_ms)} ms per sync)" for disk, sync_ms in found.items())
    return [f"Disk: {'; '.join(named)}."]


def store_disks(reading: LoadedSuite) -> dict[str, float]:
    """The disks of the members' stores, each with its longest sync time on any node, in ms."""
    results = [
        result
        for result in reading.results
        if result.case.parameters.get("storage") != "memory"
        and result.case.family != "simulated-election"
        and not result.case.is_simulated
    ]
    found: dict[str, float] = {}
    for uses in _nodes(reading._replace(results=results)):
        if known := next((use.hardware for use in uses if use.members and use.hardware), None):
            found[known.disk] = max(known.sync_ms, found.get(known.disk, 0.0))
    if results and not found and reading.suite is not None:
        return {reading.suite.environment.disk: reading.suite.environment.sync_ms}
    return found


def leaders(result: Result) -> str:
    """The leader of each round, if it was chosen, changed, or has its own round trips; else ""."""
    given = result.case.parameters
    has_matrix = isinstance(given.get("rtt_ms"), str)
    if not (has_matrix or "leader" in given or any(one.leader_changed for one in result.rounds)):
        return ""
    names = [
        f"{one.leader}{' (replaced)' * one.leader_changed}" for one in result.rounds if one.leader
    ]
    return ", ".join(names if len({*names}) > 1 else names[:1])


def network_rtt_ms(reading: LoadedSuite) -> float | None:
    """The median round trip between the nodes of members; None if it was not measured."""
    uses = (use for node in _nodes(reading) for use in node)
    times = [use.rtt_ms for use in uses if use.members and use.rtt_ms is not None]
    return statistics.median(times) if times else None


def hardware(reading: LoadedSuite) -> list[Table]:
    """The hosts of members and clients; empty if they were not described."""
    rows = [
        [
            uses[0].host,
            known.processor,
            format_number(uses[0].cores),
            format_bytes(known.memory_bytes),
            known.disk,
            format_number(known.sync_ms),
            with_spread("", [use.rtt_ms for use in uses if use.rtt_ms is not None]),
        ]
        for uses in _nodes(reading)
        if (known := next((use.hardware for use in uses if use.hardware), None))
    ]
    heads = [
        "host",
        "processor",
        "cores",
        "memory",
        "disk",
        "sync, ms",
        "round trip to members, ms",
    ]
    return [Table("Hardware of each host", heads, rows)] if rows else []


def placement(reading: LoadedSuite) -> list[Table]:
    """The nodes of members and clients; empty if they were not recorded."""
    rows = [
        [
            uses[0].host,
            uses[0].node[:8],
            _range([use.members for use in uses]),
            _range([use.clients for use in uses]),
            format_number(uses[0].cores),
            with_spread("", [use.other_load_percent for use in uses]),
            str(len(uses)),
        ]
        for uses in _nodes(reading)
    ]
    heads = ["host", "Ray node", "members", "client processes", "cores", "other load, %", "rounds"]
    caption = "Where members and clients ran in the rounds of all cases (see the CSV for each)"
    return [Table(caption, heads, rows)] if rows else []


def _nodes(reading: LoadedSuite) -> list[list[NodeUse]]:
    """For each node, its use in each round."""
    nodes: dict[tuple[str, str], list[NodeUse]] = {}
    for result in reading.results:
        for taken in result.rounds:
            for use in taken.nodes:
                nodes.setdefault((use.host, use.node), []).append(use)
    return [nodes[key] for key in sorted(nodes)]


def _estimated_distortions(reading: LoadedSuite) -> Iterator[str]:
    """The same warnings from the description of the host, for rounds without nodes."""
    sizes = [one.case.parameters.get("replicas") for one in reading.results if one.rounds]
    most = max((size for size in sizes if isinstance(size, int)), default=0)
    if reading.suite is None or not most:
        return
    host = reading.suite.environment
    if host.machines == 1 and most >= host.cores:
        yield from _too_few_cores([f"{most} members and their clients shared {host.cores} cores"])
    if host.load_average > host.cores / 2:
        yield from _other_load([f"the load average was {host.load_average:g} before the start"])


def _too_few_cores(facts: Sequence[str]) -> Iterator[str]:
    if facts:
        yield (
            f"Too few cores: {'; '.join(dict.fromkeys(facts))}. Larger clusters look slower than"
            " they would with a core for each member and client process."
        )


def _other_load(facts: Sequence[str]) -> Iterator[str]:
    if facts:
        yield f"Other load: {'; '.join(dict.fromkeys(facts))}. Repeat the run on idle hosts."


def _range(counts: Sequence[int]) -> str:
    return " to ".join(map(str, sorted({min(counts), max(counts)})))
