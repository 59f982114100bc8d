"""Where and with which settings members and clients ran, and what distorted their results."""

import statistics
from collections.abc import Iterator, Sequence

from raycons.lab.bench.suite.records import NodeUse, Result
from raycons.lab.bench.suite.statistics import MIN_SAMPLES
from raycons.lab.report.analysis.lower_bounds import LOSSES
from raycons.lab.report.analysis.searches import THROUGHPUT, is_search
from raycons.lab.report.analysis.violations import protocol_name, violations
from raycons.lab.report.elements.formatting import (
    FEW_SAMPLES,
    format_parameter,
    format_parameters,
    member_name,
    missing_reason,
    own_parameters,
    with_spread,
)
from raycons.lab.report.elements.parts import Table
from raycons.lab.report.loading import LoadedSuite
from raycons.util.formatting import format_bytes, format_duration, format_number, listed
from raycons.util.grouping import group_by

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
NODE_THROUGHPUT = (
    "Throughput compares implementations more than algorithms. The built-in protocols batch their"
    " operations and have their own client. A Node uses the same kind of sockets, but handles each"
    " request separately unless its code batches them."
)


def distortions(reading: LoadedSuite) -> list[str]:
    """A warning about the load of other programs, for the top of the report."""
    facts = [] if reading.is_simulated else [*_other_load(reading)]
    return [f"Other load: {fact}. Repeat the run on idle hosts." for fact in facts]


def caveats(reading: LoadedSuite) -> list[str]:
    """Notes on unchecked protocols, missing values, shared cores and a `Node`'s throughput."""
    notes = [*_unchecked(reading.results), *_without_p99(reading)]
    if reading.is_simulated:
        return notes
    if facts := "; ".join(_shared_cores(reading)):
        notes.append(
            f"{facts[0].upper()}{facts[1:]}, so larger clusters look slower than they would with a"
            " core for each process."
        )
    if any(one.case.is_node and one.values(THROUGHPUT) for one in reading.results):
        notes.append(NODE_THROUGHPUT)
    return notes


def _without_p99(reading: LoadedSuite) -> Iterator[str]:
    lacking = [it for it in reading.results if missing_reason(it, "p99_ms") == FEW_SAMPLES]
    if lacking and reading.is_grid:
        protocols = listed(dict.fromkeys(protocol_name(result.case) for result in lacking))
        yield (
            f"The p99 is missing in {len(lacking)} of {len(reading.results)} cases ({protocols}),"
            f" because a round finished fewer than {MIN_SAMPLES['p99_ms']} operations. Slow cases"
            " finish the fewest. Raise seconds= or clients=."
        )


def _unchecked(results: Sequence[Result]) -> Iterator[str]:
    """Without this note, a user's protocol without a mark would seem to have passed."""
    broken = violations(results)
    names = {
        protocol_name(one.case): None
        for one in results
        if one.case.is_node or "variant_code_digest" in one.settings
        if any(taken.linearizable is None for taken in one.rounds)
    }
    if unchecked := [name for name in names if name not in broken]:
        yield (
            f"Some rounds of {listed(unchecked, 'and')} were not checked for linearizability."
            " Run raycons.lab.check before you trust their numbers."
        )


def round_settings(results: Sequence[Result]) -> list[str]:
    """A sentence on the duration, keys and heartbeat of a round; empty if none was recorded."""
    parts = []
    for name, words in SETTINGS.items():
        if values := sorted({one.settings[name] for one in results if name in one.settings}):
            part = words.format(listed((f"{value:,g}" for value in values), "or"))
            if name == "heartbeat_ms" and any(one.case.is_node for one in results):
                part += " in the built-in protocols"
            if name == "seconds" and any(map(is_search, results)):
                part += " per rate"
            parts.append(part.removesuffix("s") if part in ("1 faults", "1 keys") else part)
    separator = "; " if any(", " in part for part in parts) else ", "
    return [f"Each round: {separator.join(parts)}."] if parts else []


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
        and not (result.case.is_simulated or result.case.is_node)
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
        member_name(result.case, one.leader) + " (replaced)" * one.leader_changed
        for one in result.rounds
        if one.leader
    ]
    return ", ".join(names if len({*names}) > 1 else names[:1])


def with_members(table: Table, results: Sequence[Result]) -> Table:
    """Append the `leaders`, unless they only repeat the parameter, and the `client_members`."""
    if any(leaders(it) not in ("", str(it.case.parameters.get("leader"))) for it in results):
        table = table.with_column("leader", [*map(leaders, results)])
    return table.with_column("clients at", [" or ".join(client_members(it)) for it in results])


def client_members(result: Result) -> list[str]:
    """The members that the clients of a protocol without a leader used, in any round."""
    members = sorted({taken.client_member for taken in result.rounds if taken.client_member})
    return [member_name(result.case, it) if result.case.labels else f"m{it}" for it in members]


def hung(result: Result) -> str:
    """Such as "7 operations", if clients of a closed loop timed out or were left waiting."""
    counts = [sum(taken.figures.get(name, 0) for name in LOSSES) for taken in result.rounds]
    count = max(counts, default=0) if "clients" in result.case.parameters else 0
    return f"{count:,.0f} operation{'s' * (count > 1)}" if count else ""


def hung_clients(results: Sequence[Result]) -> list[str]:
    """A warning for each such case. A client that hangs adds no load, and hardly any samples."""
    warnings = []
    for result in filter(hung, results):
        case, longest_ms = result.case, max(result.values("max_ms"), default=0)
        name = ", ".join(filter(None, [case.subject, format_parameters(own_parameters(case))]))
        clients = format_parameter("clients", case.parameters["clients"])
        wait = f", after waiting up to {format_duration(longest_ms)}" * bool(longest_ms)
        warnings.append(
            f"{name}: in a round with {clients}, {hung(result)} failed or got no response{wait}."
        )
    return warnings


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
        for uses in _hosts(reading)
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
    uses = (use for result in reading.results for taken in result.rounds for use in taken.nodes)
    nodes = group_by(uses, lambda use: (use.host, use.node))
    return [nodes[key] for key in sorted(nodes)]


def _hosts(reading: LoadedSuite) -> list[list[NodeUse]]:
    """For each host, its use in each round. A resumed run has new Ray nodes on the same hosts."""
    hosts: dict[str, list[NodeUse]] = {}
    for result in reading.results:
        for taken in result.rounds:
            # Of several nodes on a host, one with members has the more telling description.
            ranked = sorted(taken.nodes, key=lambda use: (use.members, use.other_load_percent))
            for host, use in {use.host: use for use in ranked}.items():
                hosts.setdefault(host, []).append(use)
    return [hosts[host] for host in sorted(hosts)]


def _shared_cores(reading: LoadedSuite) -> Iterator[str]:
    crowded: dict[str, set[str]] = {}  # hosts by fact
    for uses in (nodes := _nodes(reading)):
        host, cores, most = uses[0].host, uses[0].cores, max(use.processes for use in uses)
        if most > cores:
            crowded.setdefault(f"up to {most} processes shared {cores:g} cores", set()).add(host)
    for fact, hosts in crowded.items():
        yield f"{fact} on {min(hosts) if len(hosts) == 1 else f'{len(hosts)} hosts'}"
    if not nodes and reading.suite is not None:  # the description of the host must do
        sizes = [one.case.parameters.get("replicas") for one in reading.results if one.rounds]
        most = max((size for size in sizes if isinstance(size, int)), default=0)
        known = reading.suite.environment
        if known.machines == 1 and most >= known.cores:
            yield f"{most} members and their clients shared {known.cores} cores"


def _other_load(reading: LoadedSuite) -> Iterator[str]:
    disturbed = []
    for uses in (nodes := _hosts(reading)):
        busy = sum(use.other_load_percent > MAX_OTHER_LOAD_PERCENT for use in uses)
        if busy > MAX_DISTURBED_SHARE * len(uses):
            disturbed.append((busy, len(uses), uses[0].host))
    for busy, total, host in sorted(disturbed)[-1:]:
        yield (
            f"other programs used more than {MAX_OTHER_LOAD_PERCENT:g} % of the cores of {host} in"
            f" {busy} of {total} measurements{', and of other hosts too' * (len(disturbed) > 1)}"
        )
    has_members = any(one.rounds and "replicas" in one.case.parameters for one in reading.results)
    if not nodes and has_members and reading.suite is not None:
        known = reading.suite.environment
        if known.load_average > known.cores / 2:
            yield f"the load average was {known.load_average:g} before the start"


def _range(counts: Sequence[int]) -> str:
    return " to ".join(map(str, sorted({min(counts), max(counts)})))
