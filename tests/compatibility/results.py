"""Reads saved experiments and sweeps with the imported release.

As a program, it saves experiments in the given folder, and prints what it reads from that folder.
"""

import json
import sys
from pathlib import Path
from typing import Any

from raycons.lab import Experiment, Node, Raft, Request, Results, load

TABLES = ("operations", "outages", "elections", "messages", "logs", "steps", "placement")
REGIONS = {"paris": {"tokyo": 40, "ohio": 20}, "tokyo": {"ohio": 30}}


class CommitsAlone(Raft):
    def is_commit_quorum(self, members: Any, voters: Any) -> bool:
        return bool(members)


class Forgetful(Node):
    def on_request(self, request: Request) -> None:
        self.reply(request, request.apply({}))


def save_experiments(folder: Path) -> None:
    for protocol in ("raft", "multipaxos", "caspaxos", CommitsAlone, Forgetful):
        x = Experiment(
            protocol, rtt_ms=REGIONS, clients=[*REGIONS, "ohio"], rate=60, read_share=0.3
        )
        x.run(0.5)
        x.partition(x.leader or "paris")
        x.run(1)
        x.heal()
        x.kill("paris")
        x.run(1)
        x.save(folder / f"{getattr(protocol, '__name__', protocol)}.raycons")


def contents(saved: Experiment | Results) -> dict[str, dict[str, Any]]:
    """Each table by column, as plain values."""
    if isinstance(saved, Results):
        tables = {"rounds": saved.to_pandas(), "samples": saved.samples()}
        facts = {"summary": {"failures": saved.failures}}
    else:
        tables = {name: getattr(saved, name)() for name in TABLES}
        verdict = saved.check()
        facts = {
            "arguments": saved.arguments,
            "state": {name: getattr(saved, name) for name in ("now", "members", "leader")},
            "verdict": {"passed": bool(verdict), "invariant": verdict.invariant},
            "trace": {"events": [(it.at_s, it.actor, it.text) for it in saved.trace().events]},
        }
    columns = {name: json.loads(table.to_json()) for name, table in tables.items()}
    return columns | json.loads(json.dumps(facts))


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    save_experiments(folder)
    json.dump({path.name: contents(load(path)) for path in folder.iterdir()}, sys.stdout)
