"""Maps whose function or inputs change, or whose results cannot be read, on a real Ray."""

import importlib
import os
import sys
import traceback
import warnings
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy
import pandas
import psutil
import pytest
import ray

import raycons
from raycons.features.api.blocking import Cluster
from tests.waiting import eventually


@pytest.fixture(scope="module")
def cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    root = tmp_path_factory.mktemp("changes")
    with raycons.start("changes", replicas=1, path=root) as cluster:
        yield cluster
    raycons.stop("changes", destroy=True, path=root)


def test_results_of_other_code_are_kept_refused_or_redone(cluster: Cluster) -> None:
    def run(exponent: int, **options: Any) -> tuple[list[int], list[str]]:
        with warnings.catch_warnings(record=True) as seen:
            warnings.simplefilter("default")
            for _ in range(2):
                found = list(cluster.map("powers", partial(pow, exp=exponent), [2, 3], **options))
        return found, [str(each.message) for each in seen if each.filename == __file__]

    assert run(2) == ([4, 9], [])
    found, said = run(3, if_changed="keep")
    assert found == [4, 9]
    assert ["a different version computed 2 results" in each for each in said] == [True, True]
    with pytest.raises(raycons.BadArgument, match=r"computed 2 results \(it differs in exp\)"):
        run(3)
    assert run(3, if_changed="redo") == ([8, 27], [])
    assert run(3) == ([8, 27], [])


def test_a_unit_that_runs_during_a_change_gets_the_new_function(
    cluster: Cluster, tmp_path: Path
) -> None:
    def label(code: str, number: int) -> str:
        (tmp_path / code).touch()
        eventually((tmp_path / "go").exists)
        return code

    cluster.map("running", partial(label, "old"), [1])
    eventually((tmp_path / "old").exists)
    batch = cluster.map("running", partial(label, "new"), [1])
    (tmp_path / "go").touch()
    assert list(batch) == ["new"]


@pytest.mark.long
def test_a_mended_helper_gets_the_failed_units_of_a_paused_batch(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def invert(number: int) -> Any:
        return importlib.import_module("inverses").of(number)

    monkeypatch.setattr("raycons.features.jobs.maps.storage.keys.CHECK_S", 0.2)
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "inverses.py").write_text("from division import of")
    (tmp_path / "division.py").write_text("def of(n): return 1 / n")
    start = partial(cluster.map, "inverses", invert, key=int, max_failed=1, parallel=1)
    assert start([2, 0]).watch().failed == 1
    with pytest.raises(raycons.JobPaused):
        start([2, 0, 4]).watch()
    (tmp_path / "division.py").write_text("def of(n): return n and -1 / n")
    with pytest.warns(RuntimeWarning, match=r"computed 1 result\."):
        assert list(start([2, 0, 4], if_changed="keep")) == [0.5, 0, -0.25]


def test_a_reference_counts_by_its_content(cluster: Cluster) -> None:
    def run(weight: int, **options: Any) -> list[int]:
        model = ray.put({"weights": ray.put(numpy.array([weight]))})

        def weighted(number: int) -> int:
            return int(ray.get(ray.get(model)["weights"])[0] * number) if cluster.name else 0

        return list(cluster.map("references", weighted, [2], **options))

    assert run(5) == run(5) == [10]
    with pytest.raises(raycons.BadArgument, match=r"\(it differs in model\)"):
        run(6)
    assert run(6, if_changed="redo") == run(6) == [12]


@pytest.mark.parametrize("key", [None, int])
def test_a_result_that_cannot_be_unpickled_names_its_unit(cluster: Cluster, key: Any) -> None:
    class HttpError(Exception):
        def __init__(self, url: str, status: int) -> None:
            super().__init__(f"{url}: {status}")

    def fetch(number: int) -> object:
        return HttpError("page", 404) if number == 7 else number

    name = f"unreadable {key}"
    if key is not None:  # the units then have other numbers than the inputs
        cluster.map(name, fetch, [7], key=key)
    first, error, last = cluster.map(name, fetch, [6, 7, 8], key=key, errors="return")
    assert (first, last) == (6, 8)
    assert isinstance(error, raycons.UnitFailed)
    assert str(error).startswith(f"unit 1 of job {name!r} has a result")
    assert isinstance(error.__cause__, TypeError)
    results = iter(cluster.job(name))
    assert next(results) == 6
    with pytest.raises(raycons.UnitFailed, match="unit 1 of"):
        next(results)
    assert list(results) == [8]


def test_a_step_whose_result_cannot_be_unpickled_is_named(cluster: Cluster) -> None:
    class Unloadable:
        def __reduce__(self) -> Any:
            return int, ("no number",)

    cluster.once("unloadable", Unloadable)
    with pytest.raises(ValueError, match="result of step 'unloadable'"):
        cluster.once("unloadable", Unloadable)
    assert [cluster.once.delete("unloadable") for _ in range(2)] == [True, False]


def test_bad_arguments_are_refused_with_their_remedy(cluster: Cluster) -> None:
    with pytest.raises(raycons.BadArgument, match=r"yields its columns.*itertuples"):
        cluster.map("table", len, pandas.DataFrame({"a": [1]}))
    with pytest.raises(raycons.BadArgument, match="each character would become a unit"):
        cluster.map("text", str, "ab")
    unknown: Any = "again"
    with pytest.raises(raycons.BadArgument, match="expected 'keep', 'redo' or 'raise'"):
        cluster.map("table", len, [], if_changed=unknown)
    assert "table" not in [each.name for each in cluster.jobs()]


def test_only_new_and_changed_files_run_again(
    cluster: Cluster, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(files: Sequence[raycons.File]) -> dict[str, bytes]:
        return dict(cluster.map("files", lambda file: (file.read_text(), os.urandom(8)), files))

    for name in "bcd":
        (tmp_path / name).write_text(name)
    first = run(raycons.files(tmp_path))
    for name, text in (("a", "new"), ("c", "edited")):
        (tmp_path / name).write_text(text)
    second = run([file for file in raycons.files(tmp_path) if file.name != "d"])
    assert list(second) == ["new", "b", "edited"] and second["b"] == first["b"]
    assert "'files' has 3 inputs: 1 done, 1 new, 1 changed" in capsys.readouterr().err


def test_files_that_a_node_lacks_are_refused_before_any_work(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "raycons.features.jobs.input_files.visibility._this_node", lambda: "another"
    )
    for name in "ab":
        (tmp_path / name).touch()
    files = raycons.files(tmp_path)
    assert list(cluster.map("seen", os.path.getsize, files)) == [0, 0]
    for file in files:
        os.utime(file, (1, 1))
    with pytest.raises(raycons.BadArgument, match="a is a copy with a different modification time"):
        cluster.map("unseen", str, files)
    os.remove(files[1])
    with pytest.raises(raycons.BadArgument, match=r"b does not exist.* node .* Use a bucket"):
        cluster.map("unseen", str, files)
    assert "unseen" not in [each.name for each in cluster.jobs()]


def test_numbers_may_have_any_type(cluster: Cluster) -> None:
    numbers: Any = {"parallel": numpy.int64(1), "attempts": 2.0, "delay": numpy.float32(0.5)}
    assert list(cluster.map("numbers", abs, [], **numbers)) == []


def test_a_class_that_cannot_begin_pauses_its_batch_until_a_helper_is_mended(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    helper, tries = tmp_path / "weights.py", tmp_path / "tries"
    helper.write_text("def load():\n    raise KeyError('no such model')\n")
    monkeypatch.setattr("raycons.features.jobs.maps.storage.keys.CHECK_S", 0.2)
    monkeypatch.syspath_prepend(tmp_path)
    weights = importlib.import_module("weights")

    class Model:
        def __init__(self) -> None:
            with tries.open("a") as file:
                print(os.getpid(), file=file)
            self.weight = weights.load()

        def __call__(self, number: int) -> int:
            return number * self.weight

    batch = cluster.map("mended", Model, range(4))
    with pytest.raises(raycons.JobPaused, match=r"'mended' is paused: .*no such model") as raised:
        list(batch)
    assert isinstance(raised.value.__cause__, KeyError)
    assert 'weights.py", line 2, in load' in "".join(traceback.format_exception(raised.value))
    workers = tries.read_text().split()
    assert (len(workers), batch.progress().failed) == (3, 0)
    eventually(lambda: not any(psutil.pid_exists(int(pid)) for pid in workers))

    helper.write_text("def load():\n    return 2\n")
    with pytest.raises(raycons.BadArgument, match="'weights' was edited after it was imported"):
        cluster.map("mended", Model, range(4))
    importlib.reload(weights)
    assert list(cluster.map("mended", Model, range(4))) == [0, 2, 4, 6]
    del sys.modules["weights"]
