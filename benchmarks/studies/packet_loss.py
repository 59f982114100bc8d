"""Real packet loss between three virtual hosts: does the leader hand over?

    python -m benchmarks.studies.packet_loss

nftables drops packets between the members at random, on the leader's links or on all of them. One
client on a fourth host, whose links lose nothing, waits for each of its writes. The members run
without Ray. It needs root, `ip` and `nft`, and prints a line of JSON for each case.
"""

# ruff: noqa: T201 - the results are its output

from __future__ import annotations

import argparse
import contextlib
import itertools
import statistics
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import msgspec
import uvloop

from raycons.errors import OutcomeUnknown, Unavailable
from raycons.features.kv.handle import AsyncKv
from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.chaos.namespaces import Namespaces, missing_requirement
from raycons.runtime.state_machines.contract import VERSION
from tests.safety.process_cluster import Process, connect, found

LINKS = "leader", "all"


class Result(msgspec.Struct, frozen=True):
    """What happened while packets were lost."""

    links: str
    percent: int
    writes_per_second: float
    median_ms: float
    longest_ms: float
    elections: int
    handovers: int  # the elections that a leader asked for


def drop(space: Namespaces, sender: str, receiver: str, percent: int) -> None:
    """Drop packets on arrival: the sender's TCP would notice a drop on its own host."""
    rules = (
        "add table ip loss",
        "add chain ip loss arrivals { type filter hook input priority 0; }",
        f"add rule ip loss arrivals ip saddr {sender} numgen random mod 100 < {percent} drop",
    )
    subprocess.run(space.command(receiver, "nft", ";".join(rules)), check=True)


async def elections(members: Sequence[Process]) -> dict[int, str]:
    """The reason for each election that was won recently, by term."""
    statuses = [await member.ask("status") for member in members]
    return {term: reason for each in statuses for term, _, reason, _ in each["elections"]}


async def measure(
    space: Namespaces, folder: Path, links: str, percent: int, seconds: float
) -> Result:
    """Run one case on a new Raft group."""
    hosts = dict(enumerate(space.addresses[:3], 1))
    members = [
        Process(folder / str(id), id, host=host, launcher=space.command(host))
        for id, host in hosts.items()
    ]
    async with contextlib.AsyncExitStack() as stack:
        for member in members:
            stack.push_async_callback(member.kill)
        client = connect(await found(members, VERSION))
        stack.push_async_callback(client.close)
        kv = AsyncKv[bytes](client)
        await kv.put("key", b"")
        leader = max([(await member.ask("status"))["leader"] for member in members])
        before = await elections(members)
        for sender, receiver in itertools.permutations(hosts, 2):
            if links == "all" or leader in (sender, receiver):
                drop(space, hosts[sender], hosts[receiver], percent)
        ends, writes = [time.monotonic()], 0
        while ends[-1] < ends[0] + seconds:
            with contextlib.suppress(OutcomeUnknown, Unavailable):
                await kv.put("key", b"")
                writes += 1
            ends.append(time.monotonic())
        after = await elections(members)
    took_ms = [1e3 * (end - start) for start, end in itertools.pairwise(ends)]
    return Result(
        links,
        percent,
        writes / (ends[-1] - ends[0]),
        statistics.median(took_ms),
        max(took_ms),
        len(after) - len(before),
        sum("asked by the leader" in reason for reason in after.values()),
    )


def main() -> None:
    """Measure the chosen cases."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--percents", nargs="+", type=int, default=(0, 5, 25))
    parser.add_argument("--links", nargs="+", choices=LINKS, default=LINKS)
    parser.add_argument("--seconds", type=float, default=20.0)
    options = parser.parse_args()
    if reason := missing_requirement("ip", "nft"):
        parser.error(reason)
    for percent, links in itertools.product(options.percents, options.links):
        with (
            scratch_directory("packet-loss") as folder,
            Namespaces(4) as space,
            space.entered(space.addresses[3]),
        ):
            result = uvloop.run(measure(space, folder, links, percent, options.seconds))
        print(msgspec.json.encode(result).decode(), flush=True)


if __name__ == "__main__":
    main()
