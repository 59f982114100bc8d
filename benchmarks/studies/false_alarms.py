"""Compares unchanged code with itself: `python -m benchmarks.studies.false_alarms [TRIES]`.

Each try runs `raycons report --fail-if-worse` on a new sweep, against the sweep before it.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from raycons.lab import sweep
from raycons.lab.bench.harness.arena import private_ray
from raycons.lab.report.verdicts import MAIN_METRICS


def fails(after: Path, before: Path) -> bool:
    """Run the command, and print the changes of the main metrics."""
    options = "--against", before, "--fail-if-worse", "--format", "json"
    command = [sys.executable, "-m", "raycons.cli", "report", str(after), *map(str, options)]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    changes = (
        f"{change['metric']} {change['percent']}% ({change['verdict']})"
        for change in json.loads(done.stdout)["changes"]
        if change["metric"] in MAIN_METRICS
    )
    sys.stdout.write(f"try {after.name}: exit code {done.returncode}, {', '.join(changes)}\n")
    return done.returncode != 0


def main(tries: int = 10) -> None:
    """Print how many tries failed. The sweep has all defaults: three rounds of two seconds."""
    with tempfile.TemporaryDirectory() as root:
        with private_ray():
            runs = [sweep(out=Path(root, str(number))).path for number in range(tries + 1)]
        failed = sum(map(fails, runs[1:], runs))
    sys.stdout.write(f"--fail-if-worse failed in {failed} of {tries} tries\n")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
