"""Results leave the process: in a file, and as the return value of a Ray task."""

import contextlib
import gzip
import pickle
import warnings
from functools import partial
from pathlib import Path

import msgspec
import numpy as np
import pytest
import ray

import raycons
from raycons.charts.events import Kind
from raycons.charts.saving import save_picture
from raycons.lab import Experiment, load
from raycons.lab.bench.harness import job_files
from raycons.lab.experiments import saved

from .variants import CommitsAlone

TABLES = ("operations", "outages", "elections", "messages", "logs", "steps", "placement")
REGIONS = {"paris": {"tokyo": 40, "ohio": 20}, "tokyo": {"ohio": 30}}


def assert_same(copy: Experiment, x: Experiment) -> None:
    for table in TABLES:
        assert getattr(copy, table)().equals(getattr(x, table)()), table
    for name in ("arguments", "now", "members", "leader", "followers"):
        assert getattr(copy, name) == getattr(x, name)
    for name in ("proposers", "proxies", "acceptors", "replicas"):
        assert getattr(copy, name) == getattr(x, name)
    assert copy.trace().roles == x.trace().roles
    assert copy.check() == x.check()
    assert copy.trace().events == x.trace().events
    assert copy._repr_html_() == x._repr_html_()


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["multipaxos", "caspaxos", CommitsAlone])
def test_a_file_and_a_copy_have_all_results(protocol: str, tmp_path: Path) -> None:
    x = Experiment(protocol, rtt_ms=REGIONS, clients=["tokyo", 1], rate=np.int64(30))
    x.run(0.2)
    x.partition(x.leader)
    x.run(1)
    x.kill("paris")
    x.save(tmp_path / "new" / "run.raycons")
    for copy in (load(tmp_path / "new" / "run.raycons"), pickle.loads(pickle.dumps(x))):
        assert_same(copy, x)
        for step in (copy.restart, copy.heal, copy.add):
            with pytest.raises(raycons.Closed):
                step()
    assert bool(x.check()) == (protocol is not CommitsAlone)
    again = Experiment(**{**x.arguments, "protocol": protocol})
    assert again.arguments == x.arguments


def test_format_1_still_opens() -> None:
    x = load(Path(__file__).with_name("format-1.raycons"))
    assert x.steps().step.tolist() == ["cut m2 ↔ m3 with 10% loss", "kill m1"]
    assert x.outages().ended.all() and x.elections().cause.iloc[-1] == "kill m1"
    assert set(x.operations().location) == {"tokyo"} and x.check()
    assert all(len(getattr(x, table)()) for table in TABLES)


def test_an_unreadable_file_is_explained(tmp_path: Path) -> None:
    file = tmp_path / "run.raycons"
    with pytest.raises(raycons.BadArgument, match="No such file"):
        load(file)
    Experiment().save(file)
    whole = file.read_bytes()
    for content in (b"", whole[:-9], whole[:99] + b"damage" + whole[105:], pickle.dumps([])):
        file.write_bytes(content)
        with pytest.raises(raycons.BadArgument, match="not a saved experiment, or is damaged"):
            load(file)
    file.write_bytes(gzip.compress(msgspec.msgpack.encode({"raycons_experiment": 3})))
    with pytest.raises(raycons.BadArgument, match="upgrade raycons"):
        load(file)


@pytest.mark.usefixtures("ray_session")
def test_a_ray_task_returns_its_experiment() -> None:
    def run(seed: int) -> Experiment:
        with Experiment(rtt_ms=20, seed=seed) as x:
            x.kill(x.leader)
            x.run(0.5)
        return x

    assert_same(ray.get(ray.remote(run).remote(7), timeout=120), run(7))


@pytest.mark.slow
def test_a_removed_member_is_drawn_as_such_although_clocks_differ(tmp_path: Path) -> None:
    """A member's events wait for a message that it seems to receive before it was sent."""
    x = Experiment("raft", replicas=4)
    x.remove(x.followers[0])
    x.run(0.2)
    record = x._snapshot()
    record.member_events.sort(key=lambda event: event.kind is Kind.CRASHED)
    saved.write(record, file := tmp_path / "skewed.raycons")
    assert load(file)._repr_html_() == x._repr_html_()


@pytest.mark.slow
@pytest.mark.parametrize("in_job", [True, False])
def test_saving_in_a_deleted_working_directory_names_the_cause(
    in_job: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_files, "current_job", lambda: "first" if in_job else None)
    monkeypatch.setattr(job_files, "_log_directory", lambda job: tmp_path / "logs")
    x = Experiment("raft")
    x.run(0.1)
    saves = [(x.save, "run.raycons"), (x.save, "pictures/run.svg"), (x.trace().save, "run.html")]
    saves.append((partial(save_picture, "<svg/>"), "plot.svg"))
    (folder := tmp_path / "job").mkdir()
    with contextlib.chdir(folder):
        folder.rmdir()
        for save, name in saves:
            with pytest.raises(FileNotFoundError, match=r"directory has been deleted.*--temp-dir"):
                save(name)
        with warnings.catch_warnings(action="error"):
            x.save(tmp_path / "run.raycons")  # as the error advises
    assert load(tmp_path / "run.raycons").members == x.members
    assert len(list(tmp_path.glob("logs/**/*run.raycons"))) == in_job
