"""Lists the branches of `raycons/consensus` that no scripted test reaches, each with its reason.

It fails if `tools/branches.toml` has no reason for such a branch, or has one that is not needed.
Random tests do not count, because the next run may miss what this one reached. Neither does code
that runs while a bug is planted.

Branches are those of coverage.py: steps from one line to another. The operands of `and`, `or` and
conditional expressions are not measured separately.
"""

import json
import sys
import tempfile
import tomllib
from collections.abc import Iterable, Iterator
from itertools import groupby
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from coverage import Coverage

ROOT = Path(__file__).parent.parent
PACKAGE = ROOT / "raycons/consensus"
REASONS = ROOT / "tools/branches.toml"
TESTS = (ROOT / "tests/consensus", PACKAGE)
MARKERS = "quick and not hypothesis"
# These replace coverage.py's own patterns, so that no pragma can hide a branch.
DECLARATIONS = [r"^ *raise NotImplementedError$", r"^ *if TYPE_CHECKING:$", r"^(.*:)? +\.\.\.$"]


class Branch(NamedTuple):
    """A step between two lines, or a statement, that never ran."""

    function: str  # "raft/log.py Log.append"
    line: int
    code: str  # "if entries: -> return"


def recorder(package: Path) -> Coverage:
    """Return a recorder of the branches in `package`, which is not started yet."""
    coverage = Coverage(data_file=None, branch=True, config_file=False, source=[str(package)])
    coverage.set_option("report:exclude_lines", DECLARATIONS)
    coverage.set_option("report:partial_branches", [])
    return coverage


def pause_for_planted_bugs(coverage: Coverage, monkeypatch: pytest.MonkeyPatch) -> None:
    """Record nothing from the start of each `Patch` to its end."""
    # This imports the measured package, so it has to follow the start of the recorder.
    from raycons.selftest.mutants.patch import Patch

    def enter(patch: Patch) -> Patch:
        if Coverage.current() is coverage:
            coverage.stop()
            patch.callback(coverage.start)
        return patch

    monkeypatch.setattr(Patch, "__enter__", enter)


def unreached(coverage: Coverage, package: Path) -> list[Branch]:
    """Return the branches in `package` that were not recorded, sorted by function."""
    with tempfile.NamedTemporaryFile() as file:
        coverage.json_report(outfile=file.name)
        reports = json.loads(Path(file.name).read_text())["files"]
    branches = []
    for name, report in reports.items():
        path = Path(name).resolve()
        lines = [line.split("  # ")[0].strip() for line in path.read_text().splitlines()]
        for function, region in report["functions"].items():
            where = f"{path.relative_to(package.resolve())} {function or '<module>'}"
            branches += [Branch(where, line, code) for line, code in _missing(region, lines)]
    return sorted(branches)


def _missing(region: dict[str, Any], lines: list[str]) -> Iterator[tuple[int, str]]:
    steps = region["missing_branches"]
    for source, target in steps:
        yield source, f"{lines[source - 1]} -> {lines[target - 1] if target > 0 else 'exit'}"
    # No branch leads to an exception handler, or into a function.
    for line in set(region["missing_lines"]).difference(*steps):
        yield line, lines[line - 1]


def compare(branches: Iterable[Branch], reasons: str) -> int:
    """Print the branches with their reasons from a TOML text, and return the number of errors."""
    unused = tomllib.loads(reasons).get("branch", [])
    errors = 0
    for function, group in groupby(branches, key=lambda branch: branch.function):
        print(function)
        for _, line, code in group:
            entries = [it for it in unused if (it["function"], it["code"]) == (function, code)]
            reason = unused.pop(unused.index(entries[0])).get("reason") if entries else None
            print(f"{line:6}  {code}\n        {reason or 'NO REASON'}")
            errors += not reason
    for entry in unused:
        print(f"STALE ENTRY {entry['function']}: {entry['code']}")
    return errors + len(unused)


def main() -> None:
    """Run the tests, and check the package."""
    coverage = recorder(PACKAGE)
    with coverage.collect(), pytest.MonkeyPatch.context() as monkeypatch:
        pause_for_planted_bugs(coverage, monkeypatch)
        if status := pytest.main(["-q", "-m", MARKERS, *map(str, TESTS)]):
            sys.exit(status)
    branches = unreached(coverage, PACKAGE)
    if compare(branches, REASONS.read_text()):
        sys.exit(
            "Add a test under tests/consensus for each branch without a reason, or explain in "
            "tools/branches.toml why no test can reach it. Remove stale entries from that file."
        )
    print(f"Unreached branches: {len(branches)}, each with a reason.")


if __name__ == "__main__":
    main()
