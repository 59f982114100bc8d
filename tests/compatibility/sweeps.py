"""A simulated sweep of each kind of case. As a program, it runs one in the given folder."""

import sys
from pathlib import Path

from raycons.lab import Results, sweep
from tests.lab.grids.protocols import Primary, Quorum

GRIDS = {
    "mixed": {"protocol": ["raft", Quorum], "rate": [None, 50], "fault": [None, "kill"]},
    "with a leader": {"protocol": Primary},
    "leaderless": {"protocol": Quorum},
}


def measure(name: str, folder: Path, rounds: int = 3) -> Results:
    load = {"rtt_ms": 20, "clients": 1, "seconds": 0.2, "trials": 1, "rounds": rounds}
    return sweep(**GRIDS[name], **load, backend="simulated", out=folder / name)


if __name__ == "__main__":
    for name in GRIDS:
        measure(name, Path(sys.argv[1]))
