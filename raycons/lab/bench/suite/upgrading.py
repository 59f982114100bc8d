"""Lets a sweep resume in a folder that an earlier version of raycons wrote.

A case keeps its rounds unless its measures have been corrected since. Otherwise it starts from
scratch, so that no median mixes two definitions. The old results are first copied to a subfolder,
which opens like any other sweep.

Two versions can compute different digests of the same class. That looks like an edit, so those
cases start from scratch, too.
"""

import re
import shutil
from pathlib import Path

from msgspec.structs import replace

from raycons.lab.bench.suite.plan import Plan
from raycons.lab.bench.suite.records import (
    EXPERIMENT_METHOD,
    GRID,
    RESULT_FILES,
    Environment,
    Result,
    ResultStore,
    Suite,
)

CODE_DIGESTS = ("node_code_digest", "variant_code_digest")  # among the settings of a case


def is_upgrade(held: Suite, environment: Environment) -> bool:
    """Whether this is a sweep of an earlier version. A profile measures one version alone."""
    return held.profile == GRID and _release(held.environment.raycons) < _release(
        environment.raycons
    )


def upgrade_folder(
    records: ResultStore, held: Suite, plan: Plan, environment: Environment
) -> Suite:
    """Set the outdated cases aside; returns the suite to store. Raises OSError."""
    version = held.environment.raycons
    with records.lock():
        _copy_once(records.path, _copy_path(records, version))
        for planned in plan.cases:
            result = records.result(planned.case.name)
            if result and (_is_outdated(result) or result.settings != planned.settings):
                records.remove(result.case.name)
    kept = tuple(result.case.name for result in records.results() if result.rounds)
    inherited = {
        earlier: tuple(name for name in names if name in kept)
        for earlier, names in {**held.inherited, version: kept}.items()
    }
    software = replace(held.environment, raycons=environment.raycons, revision=environment.revision)
    return replace(held, environment=software, inherited=inherited)


def upgrade_note(records: ResultStore) -> str:
    """Say what became of the results of an earlier version; "" if the folder had none."""
    suite = records.suite()
    if suite is None or not suite.inherited:
        return ""
    version, kept = [*suite.inherited.items()][-1]
    return (
        f"{len(kept)} of {len(suite.rounds)} cases keep their rounds from raycons {version}, which"
        " a case does only if no later correction can affect it. All the old results are in"
        f" {_copy_path(records, version)}"
    )


def _is_outdated(result: Result) -> bool:
    """The corrections concern a `Node`, and the closed loop of a simulation."""
    case = result.case
    is_affected = case.is_node or (case.is_simulated and case.family == "throughput")
    return is_affected and {taken.method for taken in result.rounds} != {EXPERIMENT_METHOD}


def _copy_path(records: ResultStore, version: str) -> Path:
    return records.path / f"raycons-{re.sub(r'[^0-9A-Za-z.+]', '-', version)}"


def _copy_once(folder: Path, copy: Path) -> None:
    """If the copy exists, an upgrade was interrupted, and the folder may already lack cases."""
    if copy.exists():
        return
    part = copy.with_name(f"{copy.name}.part")
    for file in (file for pattern in RESULT_FILES for file in folder.glob(pattern)):
        target = part / file.relative_to(folder)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(file, target)
    part.rename(copy)


def _release(version: str) -> list[int]:
    """The numbers by which versions are ordered.

    >>> _release("0.9.0") < _release("0.10.0") == _release("0.10.0.dev1")
    True
    """
    return [*map(int, re.findall(r"\d+", version)[:3])]
