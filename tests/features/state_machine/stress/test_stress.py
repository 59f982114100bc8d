"""A scheduler under steady traffic from three processes stays exact, whatever runs out."""

import os
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.cli.sandbox import Sandbox
from tests.conftest import mounted

from .traffic import Seen, check

FAULTS = [
    *("kill", "two_failovers", "pause", "slow_disk", "returning_host", "slow_restore"),
    *("deadly_query", "hanging_query", "deadly_timers"),
    *("large_results", "scarce_memory", "full_disk"),
]
SEED = int(os.environ.get("FIRST_SEED", "1"))


def stress(sandbox: Sandbox, folder: Path, setup: str, faults: list[str]) -> None:
    with mounted(folder / "disk", size_mib=2048) as disk:
        arguments = setup, folder, disk, SEED, *faults
        command = [
            sys.executable,
            "-m",
            "tests.features.state_machine.stress.run",
            *map(str, arguments),
        ]
        paths = [str(Path(__file__).parents[4]), sandbox.environment.get("PYTHONPATH", "")]
        environment = sandbox.environment | {"PYTHONPATH": os.pathsep.join(paths)}
        subprocess.run(command, env=environment, check=True, timeout=400 + 150 * len(faults))


@pytest.mark.sampled(1)
@pytest.mark.timeout(1000)
@pytest.mark.parametrize(
    ("setup", "faults"),
    [
        ("raft", ["deadly_timers", "full_disk", "hanging_query"]),
        ("roles", ["deadly_query", "slow_restore"]),
    ],
)
def test_a_few_faults(sandbox: Sandbox, tmp_path: Path, setup: str, faults: list[str]) -> None:
    stress(sandbox, tmp_path, setup, faults)


@pytest.mark.long
@pytest.mark.alone  # Ray's limit on memory is for the whole host
@pytest.mark.timeout(4000)
@pytest.mark.parametrize("setup", ["raft", "roles", "actor"])
def test_all_faults(sandbox: Sandbox, tmp_path: Path, setup: str) -> None:
    random = Random(f"{SEED} {setup}")
    faults = FAULTS + random.choices(FAULTS[:6], k=6)
    stress(sandbox, tmp_path, setup, random.sample(faults, len(faults)))


HISTORY = [
    Seen(1, "submit", "a", 1, 0, 1),
    Seen(2, "claim", None, "a", 2, 3),
    Seen(4, "claim", None, "a", 4, 5),
    Seen(5, "finish", 4, True, 6, 7),
    Seen(5, "size", None, 0, 8, 9),
]


@pytest.mark.parametrize(
    ("position", "change"),
    [(2, {"step": 5}), (2, {"result": "b"}), (3, {"argument": 2}), (4, {"step": 4, "result": 1})],
)
def test_the_oracle_finds_a_wrong_step(position: int, change: dict[str, object]) -> None:
    assert check(HISTORY, [(3, 2, 2.0)])["claim"] == 2
    wrong = [*HISTORY]
    wrong[position] = wrong[position]._replace(**change)  # type: ignore[arg-type]
    with pytest.raises(AssertionError):
        check(wrong, [(3, 2, 2.0)])
