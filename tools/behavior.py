"""Measures each protocol under each fault in virtual time, and writes the table and its excerpt.

    python -m tools.behavior                 all rows
    python -m tools.behavior raft leader     the rows that contain all of these words

`tests/lab/experiments/test_behavior.py` fails when a cell gets clearly worse.
"""

import csv
import sys
from collections.abc import Callable
from itertools import pairwise
from typing import Any, NamedTuple

from raycons import Roles
from raycons.lab import Experiment
from tools.figures.benches import ROOT
from tools.figures.pages import markdown, with_table

TABLE = ROOT / "benchmarks/studies/behavior.csv"
PAGE = ROOT / "docs/internals/slow-members.md"
ELECTION_TIMEOUTS_MS = {20: 200, 100: 500}  # by round-trip time
SETTLING_TIMEOUTS = 10  # from the fault until writes are counted
COUNTED_TIMEOUTS = 10

PROTOCOLS: dict[str, dict[str, Any]] = {
    "Raft": {"protocol": "raft"},
    "MultiPaxos": {"protocol": "multipaxos"},
    "separate roles": {"protocol": "multipaxos", "roles": Roles()},
    "CASPaxos": {"protocol": "caspaxos"},
}
# For CASPaxos, the "leader" is the member that the first client uses.
ROLES = {protocol: ["leader", "follower"] for protocol in PROTOCOLS}
ROLES["separate roles"] = ["leader", "follower", "proxy", "acceptor", "replica"]
MEMBER_FAULTS = ["kill", "pause", "disk +100 ms", "disk hangs", "links +70 ms", "loss 10 %"]
MEMBER_FAULTS += ["loss 40 %", "cannot receive", "cannot send", "remove"]
CLUSTER_FAULTS = ["none", "disk +600 ms", "add"]


class Case(NamedTuple):
    """One row of the table."""

    protocol: str
    role: str
    fault: str
    rtt_ms: int


class Behavior(NamedTuple):
    """What the clients saw."""

    writes: int  # acknowledged after the cluster had time to settle
    median_ms: int  # of those writes; 0 without any
    outage_ms: int  # the longest time without an acknowledged write, since the fault


CASES = [
    Case(protocol, role, fault, rtt_ms)
    for protocol, roles in ROLES.items()
    for rtt_ms in ELECTION_TIMEOUTS_MS
    for role in ["all", *roles]
    for fault in (CLUSTER_FAULTS if role == "all" else MEMBER_FAULTS)
    if not (protocol == "separate roles" and fault in ("add", "remove"))
]


def inject(x: Experiment, role: str, fault: str) -> None:
    """Start a fault. Its name may have another number than those in the table."""
    members: dict[str, Any] = {"all": x.members, "leader": x.leader, "follower": x.followers[0]}
    if role == "replica":  # one that has a client
        members[role] = x.messages().query("type == 'Submit'").sender.iloc[0]
    member = (members | {"proxy": "m3", "acceptor": "m5"})[role]
    others = [each for each in x.members if each != member]
    kind, *words = fault.split()
    steps: dict[str, Callable[[], object]] = {
        "none": lambda: None,
        "kill": lambda: x.kill(member),
        "pause": lambda: x.pause(member),
        "disk": lambda: x.slow_disk(member, ms=float(words[0])),
        "disk hangs": lambda: x.slow_disk(member, ms=60_000),
        "links": lambda: x.delay(member, ms=float(words[0])),
        "loss": lambda: x.cut(member, others, loss=float(words[0]) / 100),
        "cannot receive": lambda: x.cut(others, member, one_way=True),
        "cannot send": lambda: x.cut(member, others, one_way=True),
        "add": x.add,
        "remove": lambda: x.remove(member),
    }
    steps[fault if fault in steps else kind]()


def measure(case: Case, seed: int = 0) -> Behavior:
    """Run two clients, which each wait for their last write, through one fault."""
    timeout_s = ELECTION_TIMEOUTS_MS[case.rtt_ms] / 1e3
    arguments: dict[str, Any] = PROTOCOLS[case.protocol] | {"rtt_ms": case.rtt_ms, "seed": seed}
    if case.protocol != "CASPaxos":
        arguments["election_timeout_ms"] = 1e3 * timeout_s
    with Experiment(clients=2, client_timeout=60, **arguments) as x:
        x.run(timeout_s)
        inject(x, case.role, case.fault)
        x.run((SETTLING_TIMEOUTS + COUNTED_TIMEOUTS) * timeout_s)
    assert x.check(), case
    writes = x.operations().query("ok and kind == 'write'")
    ends_s = writes.start_s + writes.latency_ms / 1e3
    counted = writes.latency_ms[ends_s > x.now - COUNTED_TIMEOUTS * timeout_s]
    times_s = [timeout_s, *sorted(ends_s[ends_s > timeout_s]), x.now]
    outage_s = max(end - start for start, end in pairwise(times_s))
    median_ms = counted.median() if len(counted) else 0
    return Behavior(len(counted), round(median_ms), round(1e3 * outage_s))


def read_table() -> dict[Case, Behavior]:
    """The committed table."""
    _, *rows = csv.reader(TABLE.read_text().splitlines())
    return {
        Case(protocol, role, fault, int(rtt_ms)): Behavior(*map(int, cells))
        for protocol, role, fault, rtt_ms, *cells in rows
    }


def with_excerpt(page: str, table: dict[Case, Behavior]) -> str:
    """The manual's page with some rows for the shorter distance."""
    shown = [("all", fault) for fault in CLUSTER_FAULTS]
    shown += [("leader", fault) for fault in MEMBER_FAULTS]
    shown += [(role, "links +70 ms") for role in ("follower", "proxy")]
    rows = [["member", "fault", *PROTOCOLS]]
    for role, fault in shown:
        cells = (table.get(Case(each, role, fault, 20)) for each in PROTOCOLS)
        rows.append([role, fault, *(" / ".join(map(str, each or "-")) for each in cells)])
    return with_table(page, "behavior", f"\n{markdown(iter(rows))}\n")


def main(words: list[str]) -> None:
    """Measure the rows that contain all `words`, and print those that changed."""
    table = read_table()
    cases = [case for case in CASES if all(w.lower() in _line(*case).lower() for w in words)]
    if not cases:
        raise SystemExit(f"no row of {TABLE.name} contains {' and '.join(map(repr, words))}")
    for case in cases:
        before, table[case] = table.get(case, ()), measure(case)
        if before != table[case]:
            print(f"{_line(*case)}: {_line(*before)} -> {_line(*table[case])}", flush=True)
    rows = [Case._fields + Behavior._fields, *(it + table[it] for it in CASES if it in table)]
    TABLE.write_text("".join(f"{_line(*row)}\n" for row in rows))
    PAGE.write_text(with_excerpt(PAGE.read_text(), table))


def _line(*cells: object) -> str:
    return ",".join(map(str, cells))


if __name__ == "__main__":
    main(sys.argv[1:])
