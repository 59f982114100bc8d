"""Text about a whole run, for the page and the summary."""

from collections.abc import Iterator

from raycons.config import RaftSettings
from raycons.lab.bench.suite.records import CONFIRMATION_FACTOR, Environment
from raycons.lab.report.content.conditions import hardware, network_rtt_ms, placement, store_disks
from raycons.lab.report.elements.parts import Section, Table
from raycons.lab.report.loading import OLD_METHOD, LoadedSuite
from raycons.runtime.cluster.supervision.slow_disks import ENOUGH
from raycons.util.formatting import format_bytes, format_number

ROUNDS = (
    "Each case is measured in several rounds. Where those alternate with the other cases, a "
    "temporary slowdown of the host affects all of them. Each result is the median of the rounds, "
    "followed by the minimum and maximum. Error bars show the same range."
)
ONCE = "Each case was measured once, so the run-to-run variation is unknown."
CLOCK = (
    "Clients measure latency with a monotonic clock, from the start of an operation (its "
    "scheduled start, at a fixed rate) to its response. The warm-up is excluded. A percentile "
    "covers all operations of one round. Failover times are pooled over the trials of all rounds. "
    "A p90 requires at least 10 samples, a p99 requires 100, and a p99.9 requires 1,000."
)
SEARCH = (
    "To find the highest sustained rate, each round doubles the offered rate and then bisects. A "
    "rate is sustained if all operations complete and the backlog does not keep growing. A curve "
    "shows the sustained rates of the median round, and the CSV has all rates."
)
CONFIRMATION = (
    f"These short steps only bracket the limit. A run that is {CONFIRMATION_FACTOR} times as long "
    "confirms it, and the search steps down if that run fails."
)
SIMULATION = (
    "These results are simulated: the protocols' own code ran in virtual time. Computing takes no "
    "time there, so they show what round trips and timeouts cost, but not how much load a host can "
    "serve."
)
SEEDS = (
    "Each round and each fault has its own seed, so the same code always gives the same results. "
    "Latencies are the median of the rounds, followed by the minimum and maximum, and exclude the "
    "warm-up. Failover times are pooled over the trials of all rounds."
)
LIMITS = (
    "A load is limited by the clients or by a member if one such process used at least 85 % of a "
    "core. Otherwise, it is limited by the host if all cores of a host were that busy."
)


def closing_sections(reading: LoadedSuite) -> Iterator[Section]:
    """How and where the run was measured."""
    yield Section("method", "Method", methodology(reading))
    yield Section("environment", "Environment", [], tables=environment(reading))


def methodology(reading: LoadedSuite) -> list[str]:
    """How the figures were measured, in paragraphs."""
    if reading.is_simulated:
        return [SEEDS]
    several = any(len(one.rounds) > 1 for one in reading.results)
    rounds = [taken for result in reading.results for taken in result.rounds]
    search = [SEARCH] if any(taken.steps for taken in rounds) else []
    if any(taken.confirmed_rate is not None for taken in rounds):
        search.append(CONFIRMATION)
    old = [f"This run used {OLD_METHOD}"] if reading.method == 1 else []
    limits = [LIMITS] if any(taken.limited_by for taken in rounds) else []
    return [ROUNDS if several else ONCE, CLOCK, *search, *limits, *old, *_slow_disk(reading)]


def _slow_disk(reading: LoadedSuite) -> Iterator[str]:
    sync_ms = max(store_disks(reading).values(), default=0.0)
    timeout_ms = 1e3 * RaftSettings().election_timeout_s
    if sync_ms * ENOUGH > timeout_ms:
        yield (
            f"The disk took {format_number(sync_ms)} ms for a sync, too long for the usual "
            f"election timeout of {format_number(timeout_ms)} ms, so the results mostly reflect "
            "the disk. Set RAYCONS_HOME to measure on another disk."
        )


def subtitle(reading: LoadedSuite) -> str:
    """The run in one line."""
    if reading.suite is None:
        return str(reading.path)
    suite = reading.suite
    when = suite.started.replace("T", " ").removesuffix("Z").split("+")[0].split(".")[0]
    if reading.is_simulated:
        return f"simulated grid, {when} UTC"
    machine = suite.environment
    plan = "custom grid" if reading.is_grid else f"{suite.profile} profile"
    rtt_ms = network_rtt_ms(reading)
    network = "" if rtt_ms is None else f", measured round trip {format_number(rtt_ms)} ms"
    return f"{plan}, {when} UTC, {_machines(machine)} with {machine.cores} cores{network}"


def _machines(known: Environment) -> str:
    """The host, and for several hosts their number."""
    return known.host if known.machines == 1 else f"{known.host}, one of {known.machines} hosts"


def environment(reading: LoadedSuite) -> list[Table]:
    """The host and the software; empty if unknown."""
    if reading.suite is None:
        return []
    known = reading.suite.environment
    rows = [
        ["host", _machines(known)],
        ["processor", f"{known.processor}, {known.cores} cores"],
        ["memory", format_bytes(known.memory_bytes)],
        ["kernel", known.kernel],
        ["disk", known.disk],
        ["a synced write of 4 KiB", f"{format_number(known.sync_ms)} ms"],
        ["load before the start", format_number(known.load_average)],
        ["Python", known.python],
        ["Ray", known.ray],
        ["raycons", known.raycons + (f", revision {known.revision}" if known.revision else "")],
    ]
    rows += [
        [
            f"cases with rounds from raycons {version}",
            f"{len(names)} of {len(reading.suite.rounds)}",
        ]
        for version, names in reading.suite.inherited.items()
        if names
    ]
    return [
        *hardware(reading),
        *placement(reading),
        Table("Host and software", ["what", "which"], rows),
    ]
