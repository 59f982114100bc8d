"""The programs in the guides on jobs run, and print what their pages show.

The python blocks of a page are one program. A text block right after one of them is its output, in
which "..." stands for any text.
"""

import os
import re
import runpy
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pandas
import pytest

import raycons
from tests.waiting import eventually

from .pages import ROOT, quoted, read, rows

CLUSTER = "job-guides"
BLOCK = re.compile(r"^```python\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?", re.DOTALL | re.MULTILINE)
ALL = slice(None)

MODEL = """
import numpy

class SentenceTransformer:
    def __init__(self, name):
        assert name.endswith("MiniLM-L6-v2")

    def encode(self, texts):
        gpus = os.environ["CUDA_VISIBLE_DEVICES"].split(",")
        return numpy.array([[len(text), *map(int, gpus)] for text in texts])
"""

# Notes each trial. One trial of the third round hangs, the first time.
OBJECTIVE = """
import contextlib, os, time

def objective(params):
    with open({trials!r}, "a") as file:
        file.write(f"{{params['rate']}} {{os.getpid()}}\\n")
    with open({trials!r}) as file, contextlib.suppress(FileExistsError):
        if len(file.readlines()) > 8:
            os.symlink(f"{{params['rate']}} {{os.getpid()}}", {hanging!r})
            time.sleep(600)
"""


def program(page: str, blocks: slice = ALL, edits: Mapping[str, str] | None = None) -> str:
    source = "\n".join(code for code, _ in BLOCK.findall(read(page))[blocks])
    for old, new in (edits or {}).items():
        assert old in source, f"{page} no longer has {old!r}"
        source = source.replace(old, new)
    return source.replace('"prod"', f'"{CLUSTER}"')


class Reader:
    """Runs the programs of a page in this process."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys
        self._runs = 0

    def run(
        self, page: str, blocks: slice = ALL, edits: Mapping[str, str] | None = None
    ) -> dict[str, Any]:
        """Checks the output of these blocks, and returns their variables."""
        self._runs += 1
        script = Path(f"{self._runs}/job.py").absolute()
        script.parent.mkdir()
        script.write_text(program(page, blocks, edits))
        variables = runpy.run_path(str(script), run_name="__main__")
        printed = "".join(self._capsys.readouterr())
        for _, output in BLOCK.findall(read(page))[blocks]:
            for line in output.splitlines():
                pattern = re.escape(line).replace(re.escape("..."), ".*")
                assert re.search(f"^{pattern}$", printed, re.MULTILINE), (line, printed)
        return variables


@pytest.fixture(scope="module")
def cluster(
    ray_session: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[raycons.Cluster]:
    root = tmp_path_factory.mktemp("guides")
    with raycons.start(CLUSTER, replicas=1, path=root) as started:
        yield started
    raycons.stop(CLUSTER, destroy=True, path=root)


@pytest.fixture
def reader(
    cluster: raycons.Cluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> Iterator[Reader]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "120")  # for the tables of pandas
    yield Reader(capsys)
    for batch in cluster.jobs():
        batch.delete()


@pytest.mark.parametrize(
    "page",
    [
        "docs/guides/maps.md",
        "docs/guides/change-inputs-or-code.md",
        "docs/guides/tables.md",
        "docs/reference/maps.md",
    ],
)
def test_a_page_prints_what_it_shows(reader: Reader, page: str) -> None:
    reader.run(page)


def test_mended_code_adds_the_bad_row_to_the_output(reader: Reader) -> None:
    with pytest.warns(RuntimeWarning, match="999 rows"):
        reader.run("docs/guides/files.md")
    assert sorted(pandas.read_parquet("counts")["id"]) == [*range(1000)]
    assert (len(pandas.read_parquet("long")), len(pandas.read_parquet("careful"))) == (999, 1000)


@contextmanager
def mock_api(page: str) -> Iterator[dict[str, str]]:
    """Serves the last program of the page on a free port. Yields the edit that points to it."""
    source = re.sub(
        r"(?m)^(.*)8000(.*)\.serve_forever",
        r"api = \g<1>0\2; print(api.server_port, flush=True); api.serve_forever",
        program(page, slice(-1, None)),
    )
    with (
        Path("api.log").open("w") as log,
        subprocess.Popen([sys.executable, "-c", source], stdout=subprocess.PIPE, stderr=log) as api,
    ):
        try:
            yield {":8000": f":{int(api.stdout.readline())}"}
        finally:
            api.kill()


def statuses() -> Counter[str]:
    """How often the mock API has responded with each status."""
    return Counter(re.findall(r'" (\d+) -', Path("api.log").read_text()))


def test_no_answer_of_the_api_is_paid_for_twice(reader: Reader) -> None:
    page = "docs/guides/paid-api.md"
    with mock_api(page) as edits:
        edits['"api", 100'] = '"api", 500'
        reader.run(page, slice(1), edits)
        first = statuses()
        edits["import os"] = "import os; os.environ['API_KEY'] = 'key'"
        again = reader.run(page, slice(-1), edits)

    assert (first["200"], first["400"]) == (1999, 1)
    assert first["429"] and first["500"]
    assert (statuses()["200"], statuses()["400"]) == (1999 + 10, 2)  # the class, and the retry
    assert list(again["table"]["answer"]) == [f"QUESTION {n}" for n in range(10)]
    assert pandas.read_parquet("results/answers.parquet")["answer"].count() == 1999


def test_a_file_is_annotated_through_an_outage_and_only_appended_rows_cost_more(
    reader: Reader,
) -> None:
    page = "docs/guides/annotate.md"
    with mock_api(page) as edits:
        reader.run(page, slice(2), edits)
        assert statuses()["200"] == 200 and statuses()["503"]
        reader.run(page, slice(1), edits)
    assert statuses()["200"] == 210
    labels = pandas.read_json("annotated.jsonl", lines=True)["label"]
    assert list(labels) == [f"REVIEW {n}" for n in range(210)]


def test_the_model_gets_the_gpu(reader: Reader) -> None:
    edits = {"from sentence_transformers import SentenceTransformer": MODEL}
    variables = reader.run("docs/guides/gpu.md", edits=edits)
    assert {vector[1] for vector in pandas.read_parquet("vectors")["vector"]} == {0}
    assert [list(vector) for vector in variables["vectors"]] == [[5, 0], [8, 0], [7, 0]]


def test_a_sweep_finds_the_best_settings(reader: Reader) -> None:
    slow, fast = reader.run("docs/guides/hyperparameter-sweep.md", slice(2))["losses"]
    assert fast < 0.01 < slow


def test_optuna_goes_on_after_a_kill_and_repeats_no_finished_trial(
    reader: Reader, cluster: raycons.Cluster, tmp_path: Path
) -> None:
    import ray

    page, last = "docs/guides/hyperparameter-sweep.md", slice(-1, None)
    trials, hanging = tmp_path / "trials", tmp_path / "hanging"
    objective = OBJECTIVE.format(trials=str(trials), hanging=str(hanging))
    edits = {"def objective(params):\n": objective}
    Path("tune.py").write_text(program(page, last, edits))
    environment = os.environ | {"RAY_ADDRESS": ray.get_runtime_context().gcs_address}

    with subprocess.Popen([sys.executable, "tune.py"], env=environment) as first:
        try:
            eventually(hanging.is_symlink, what="the third round")
            eventually(lambda: cluster.job("tune/2").progress().done == 3, what="its other trials")
        finally:
            first.kill()
    interrupted, worker = os.readlink(hanging).split()
    with suppress(ProcessLookupError):
        os.kill(int(worker), signal.SIGKILL)
    finished = reader.run(page, last, edits)["finished"]

    rates = [str(trial.params["rate"]) for trial in finished]
    begun = Counter(line.split()[0] for line in trials.read_text().splitlines())
    assert (len(rates), set(rates)) == (20, set(begun))
    assert [*(begun - Counter(rates))] == [interrupted]


def test_a_time_limit_finds_the_unit_that_hangs(reader: Reader, cluster: raycons.Cluster) -> None:
    page = "docs/guides/stuck.md"
    endless = {"range(100)).watch()": "range(100))"}
    reader.run(page, slice(1), endless)
    progress = cluster.job("fetch").progress
    eventually(
        lambda: progress().done == 99 and progress().straggler.startswith("unit 7 has been running")
    )
    assert reader.run(page, edits=endless)["job"].progress()[:3] == (99, 1, 100)


def test_the_reasons_to_wait_are_those_of_the_code() -> None:
    code = "".join(path.read_text() for path in (ROOT / "raycons/features/jobs/maps").rglob("*.py"))
    table = rows(read("docs/guides/stuck.md"), "the reason")
    reasons = {quoted(row[0])[0].removesuffix(" ...") for row in table}
    assert {reason for reason in reasons if reason not in code} == {"No module named"}  # Python's
