"""The files of a suite, and the errors for a directory with other content."""

import contextlib
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pytest

from raycons.errors import BadArgument
from raycons.lab.bench.suite.records import Case, Environment, Result, ResultStore, Round, Suite

CASE = Case(
    name="write-64", family="throughput", subject="raycons, Raft", parameters={"clients": 64}
)
ENVIRONMENT = Environment(
    host="laptop", processor="x", cores=2, memory_bytes=1, kernel="6", disk="ext4", sync_ms=0.2,
    python="3.11", ray="2", raycons="0", revision="", load_average=0.0,
)  # fmt: skip


def suite(*cases: str) -> Suite:
    return Suite(
        profile="quick",
        started="2026-12-18T00:00:00Z",
        environment=ENVIRONMENT,
        cases={"throughput": dict.fromkeys(cases, 2)},
    )


def test_rounds_and_their_samples_come_back(tmp_path: Path) -> None:
    records = ResultStore(tmp_path / "out")
    assert records.suite() is None
    records.begin(suite("write-64", "read-64"))
    rounds: tuple[Round, ...] = ()
    for number in range(2):
        rounds = (*rounds, Round(at_s=1.0, figures={"p50_ms": 1.0 + number}))
        records.save(Result(case=CASE, rounds=rounds), np.array([float(number)]))

    again = ResultStore(tmp_path / "out")
    assert again.suite() == suite("write-64", "read-64")
    [result] = again.results()  # nothing was measured of the other case
    assert result.values("p50_ms") == [1.0, 2.0]
    assert {key: list(array) for key, array in again.samples("write-64").items()} == {
        "0": [0.0],
        "1": [1.0],
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("damage", "read"),
    [
        ("suite.json", ResultStore.suite),
        ("results/write-64.json", lambda records: records.result("write-64")),
        ("samples/write-64.npz", lambda records: records.samples("write-64")),
    ],
)
def test_a_damaged_file_is_named(
    tmp_path: Path, damage: str, read: Callable[[ResultStore], object]
) -> None:
    records = ResultStore(tmp_path)
    records.begin(suite("write-64"))
    records.save(Result(case=CASE, rounds=(Round(at_s=0.0, figures={}),)), np.zeros(3))
    file = tmp_path / damage
    whole = file.read_bytes()
    file.write_bytes(whole[:-10])
    with pytest.raises(BadArgument, match=f"{damage} cannot be read"):
        read(records)
    for place in range(len(whole)):
        file.write_bytes(whole[:place] + bytes([whole[place] ^ 0x81]) + whole[place + 1 :])
        with contextlib.suppress(BadArgument):  # not each does harm
            read(records)


def test_what_is_measured_again_has_no_old_samples(tmp_path: Path) -> None:
    records = ResultStore(tmp_path)
    records.begin(suite("write-64"))
    taken = Round(at_s=0.0, figures={})
    for number in range(3):
        records.save(Result(case=CASE, rounds=(taken,) * (number + 1)), np.zeros(3))
    (tmp_path / "results" / "write-64.json").unlink()
    records.save(Result(case=CASE, rounds=(taken,)), np.ones(1))
    assert {key: list(array) for key, array in records.samples("write-64").items()} == {"0": [1.0]}


def test_only_one_run_at_a_time_measures_into_a_directory(tmp_path: Path) -> None:
    first, second = ResultStore(tmp_path), ResultStore(tmp_path)
    with first.lock(), pytest.raises(BadArgument, match="wait for it to finish"), second.lock():
        pass
    with second.lock():
        pass


def test_another_format_is_refused_whatever_else_it_has(tmp_path: Path) -> None:
    (tmp_path / "suite.json").write_text('{"format": 1, "profile": "quick", "cases": ["write-64"]}')
    with pytest.raises(BadArgument, match=r"suite\.json has format 1, but this release reads 2"):
        ResultStore(tmp_path).suite()
