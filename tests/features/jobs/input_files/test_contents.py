"""`map` over `raycons.files(..., compare="content")`, and `version=`, with a cluster in memory."""

import shutil
from collections.abc import Callable, Iterator
from functools import partial
from itertools import repeat
from pathlib import Path
from typing import Any

import pytest

import raycons
from raycons import BadArgument, File
from raycons.features.api.blocking_features import Coordination
from tests.features.jobs.map_batches.in_memory import memory_cluster

Run = Callable[..., list[str]]

read: list[str] = []


def text_of(file: File, times: int = 1) -> str:
    read.append(file.name)
    return file.read_text() * times


@pytest.fixture
def run(tmp_path: Path) -> Iterator[Run]:
    """Maps over the files in `tmp_path`, which begins with a and b."""

    def run(*more: Any, function: Any = text_of, compare: Any = "content", **options: Any) -> Any:
        read.clear()
        files = raycons.files(tmp_path, compare=compare)
        return [*Coordination.map(cluster, "texts", function, files, *more, timeout=60, **options)]

    for name in "ab":
        (tmp_path / name).write_text(name)
    cluster: Any
    with memory_cluster() as cluster:
        yield run


@pytest.mark.slow
def test_only_new_bytes_cost_a_call(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(compare="metadata")
    assert (run(), read) == (["a", "b"], [])
    (tmp_path / "a").touch()
    shutil.copy(tmp_path / "a", tmp_path / "copy")
    (tmp_path / "b").rename(tmp_path / "renamed")
    (tmp_path / "b").write_text("x")
    assert (run(), read) == (["a", "x", "a", "b"], ["b"])
    monkeypatch.setattr("raycons.features.jobs.input_files.contents._digest", None)
    for compare in ("content", "metadata"):
        assert (run(compare=compare), read) == (["a", "x", "a", "b"], [])


@pytest.mark.slow
def test_other_arguments_count_and_large_results_are_copied(run: Run, tmp_path: Path) -> None:
    run(repeat(500_000))
    (tmp_path / "a").touch()
    assert (run([500_000, 2]), read) == (["a" * 500_000, "bb"], ["b"])


@pytest.mark.slow
def test_a_copy_keeps_its_version(run: Run, tmp_path: Path) -> None:
    run(version="1")
    for _ in range(2):  # before and after the batch has the new version
        (tmp_path / "a").touch()
        with pytest.warns(RuntimeWarning, match="a different version computed 2 results"):
            assert (run(version="2", if_changed="keep"), read) == (["a", "b"], [])
    (tmp_path / "a").touch()
    assert (run(version="2", if_changed="redo"), sorted(read)) == (["a", "b"], ["a", "b"])


@pytest.mark.slow
def test_a_failure_is_not_copied(run: Run, tmp_path: Path) -> None:
    for _ in range(2):
        (tmp_path / "a").write_bytes(b"\xff")
        assert isinstance(run(errors="return")[0], UnicodeError) and "a" in read


@pytest.mark.slow
def test_a_version_replaces_the_fingerprint(run: Run) -> None:
    run(version=1)
    doubled = partial(run, function=partial(text_of, times=2), if_changed="redo")
    assert (doubled(version="1"), doubled(version="2")) == (["a", "b"], ["aa", "bb"])


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"compare": True}, "expected 'metadata' or 'content'"),
        ({"version": 1.1}, "expected a short name"),
        ({"version": ""}, "expected a short name"),
        ({"env": "PATH"}, "a list of names"),
        ({"env": {"PATH": "hush"}}, "a list of names"),
        ({"env": ["NOT_SET"]}, "NOT_SET is not the name"),
        ({"env": ["PATH", "sk-hush"]}, r"env\[1\] is not the name"),
    ],
)
def test_bad_arguments_are_refused(run: Run, options: dict[str, Any], words: str) -> None:
    with pytest.raises(BadArgument, match=words) as raised:
        run(**options)
    assert "hush" not in str(raised.value)
