"""The sweeps of raycons 0.9.0, whose measures have been corrected since, resume and compare."""

import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from raycons.cli import main
from raycons.errors import BadArgument
from raycons.lab import load, sweep
from raycons.lab.bench.suite import jobs
from raycons.lab.bench.suite.records import EXPERIMENT_METHOD, ResultStore
from tests import releases
from tests.compatibility.sweeps import measure


@pytest.fixture(scope="module")
def released(processes: None, tmp_path_factory: pytest.TempPathFactory) -> Path:
    root = tmp_path_factory.mktemp("sweeps")
    release = releases.check_out("74c6f30b", root / "release")
    releases.run(release, "tests.compatibility.sweeps", str(root / "saved"))
    return root / "saved"


def files(folder: Path) -> dict[Path, bytes]:
    return {it.relative_to(folder): it.read_bytes() for it in folder.rglob("*") if it.is_file()}


def test_a_sweep_resumes_without_mixing_or_losing_results(
    released: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    old, out = released / "mixed", shutil.copytree(released / "mixed", tmp_path / "mixed")
    results = measure("mixed", tmp_path, rounds=4)
    assert "cases keep their rounds from raycons 0.9.0" in capsys.readouterr().err
    assert files(out / "raycons-0.9.0") == files(old)
    assert "no leader" in {*load(out / "raycons-0.9.0").to_pandas().outcome}
    for result in ResultStore(out).results():
        case, before = result.case, ResultStore(old).result(result.case.name)
        assert before is not None and len(result.rounds) == 4
        if case.is_node or case.family == "throughput":
            assert {taken.method for taken in result.rounds} == {EXPERIMENT_METHOD}
        else:
            assert result.rounds[:3] == before.rounds
    assert "cases with rounds from raycons 0.9.0" in results.report().summary.read_text()
    assert {*results.samples()["round"]} == {0, 1, 2, 3}

    resumed = files(out)
    measure("mixed", tmp_path, rounds=4)
    assert files(out) == resumed
    assert "cases keep their rounds from raycons 0.9.0" in capsys.readouterr().err


def test_an_interrupted_upgrade_keeps_the_first_copy(
    released: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    out = shutil.copytree(released / "leaderless", tmp_path / "leaderless")
    with monkeypatch.context() as patch:
        patch.setattr(ResultStore, "begin", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            measure("leaderless", tmp_path)
    assert len(measure("leaderless", tmp_path).to_pandas()) == 3
    assert files(out / "raycons-0.9.0") == files(released / "leaderless")


def test_a_refused_sweep_leaves_the_folder_alone(released: Path, tmp_path: Path) -> None:
    out = shutil.copytree(released / "leaderless", tmp_path / "leaderless")
    with pytest.raises(BadArgument, match="the grid lacks 1"):
        sweep(backend="simulated", out=out)
    assert files(out) == files(released / "leaderless")

    records = ResultStore(out)
    suite = records.suite()
    assert suite is not None
    records.begin(replace(suite, environment=replace(suite.environment, raycons="99.0.0")))
    with pytest.raises(BadArgument, match=r"raycons was '99\.0\.0'"):
        measure("leaderless", tmp_path)


def test_the_download_of_an_upgraded_sweep_does_not_replace_the_original(
    released: Path, tmp_path: Path
) -> None:
    shutil.copytree(released / "leaderless", tmp_path / "leaderless")
    upgraded = ResultStore(measure("leaderless", tmp_path).path).suite()
    assert upgraded is not None
    with pytest.raises(BadArgument, match="holds another suite"):
        jobs._check_same(released / "leaderless", upgraded)


@pytest.mark.filterwarnings("error::UserWarning")
def test_a_node_that_was_measured_correctly_is_still_judged(released: Path, tmp_path: Path) -> None:
    report = measure("with a leader", tmp_path).report(against=released / "with a leader")
    assert {it.metric: it.verdict for it in report.changes}["p50_ms"] == "within the noise"
    assert report.regressions() == []


def test_a_corrected_measure_does_not_pass_a_build_unchecked(
    released: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    before, after = released / "leaderless", measure("leaderless", tmp_path)
    assert main.run(["report", str(after.path), f"--against={before}", "--fail-if-worse"]) == 2
    assert "1 of 1 main metrics cannot be judged" in " ".join(capsys.readouterr().err.split())
