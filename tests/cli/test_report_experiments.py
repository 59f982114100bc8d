"""`raycons report` draws saved experiments."""

import base64
import sys
from pathlib import Path

import pytest

from raycons.cli import main
from raycons.errors import BadArgument
from raycons.lab import Experiment, Node, Request, load
from tests.lab.report.suites import SuiteBuilder
from tests.lab.report.test_report import Outline


class Forgetful(Node):
    def on_request(self, request: Request) -> None:
        self.set_timer("answer", 0.01, request=request)

    def on_answer(self, request: Request) -> None:
        self.reply(request, request.apply({}))


@pytest.fixture(scope="module")
def x() -> Experiment:
    with Experiment("raft", clients=1, rtt_ms=20, election_timeout_ms=1000) as x:
        x.run(0.1)
        x.pause(x.leader)
        x.run(2.5)
    return x


@pytest.mark.slow
@pytest.mark.parametrize(("given", "page"), [("", "report.html"), ("a.raycons", "a-report.html")])
def test_a_folder_or_a_file_is_drawn(x: Experiment, given: str, page: str, tmp_path: Path) -> None:
    x.save(tmp_path / "a.raycons")
    x.save(tmp_path / "a.svg")
    assert main.run(["report", str(tmp_path / given)]) == 0
    [image] = Outline((tmp_path / page).read_text()).values("src")
    assert base64.b64decode(image.partition(",")[2]) == (tmp_path / "a.svg").read_bytes()
    summary = (tmp_path / page).with_suffix(".md").read_text()
    assert "is linearizable" in summary
    assert f"| {x.elections().failover_ms.max() / 1e3:.3g} s |" in summary


def test_wrong_and_damaged_experiments_are_named_even_without_pandas(
    x: Experiment, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "damaged.raycons").write_text("?")
    assert main.run(["report", str(tmp_path)]) == 2
    with Experiment(Forgetful, clients=1, read_share=0.5, keys=1) as wrong:
        wrong.run(0.3)
    wrong.save(tmp_path / "wrong.raycons")
    x.save(tmp_path / "right.raycons")
    monkeypatch.setitem(sys.modules, "pandas", None)
    assert main.run(["report", str(tmp_path)]) == 0
    summary = (tmp_path / "report.md").read_text()
    assert "## right.raycons\n" in summary and "## wrong.raycons (not linearizable)\n" in summary
    assert "damaged.raycons is not a saved experiment" in summary


def test_an_experiment_is_no_suite(x: Experiment, tmp_path: Path) -> None:
    x.save(tmp_path / "run.raycons")
    assert main.run(["report", str(tmp_path), "--against", str(tmp_path)]) == 2
    with pytest.raises(BadArgument, match=r"name its file: .*run\.raycons"):
        load(tmp_path)
    SuiteBuilder(tmp_path).load("throughput", "raycons, Raft", 1.0, 64)
    assert main.run(["report", str(tmp_path)]) == 0
    assert "benchmark report" in (tmp_path / "report.md").read_text()
