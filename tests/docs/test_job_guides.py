"""The programs in the guides on jobs print what their pages show, and the examples resume.

The python blocks of a page are one program. A text block right after one of them is its output.
"""

import os
import re
import runpy
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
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

# Has a three-second outage after 100 requests, and logs the status of each response.
API = """
import json, time
from http.server import BaseHTTPRequestHandler, HTTPServer

times = []

class Api(BaseHTTPRequestHandler):
    def do_POST(self):
        row = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        times.append(time.monotonic())
        is_down = len(times) > 100 and times[-1] < times[100] + 3
        self.send_response(503 if is_down else 200)
        self.end_headers()
        self.wfile.write(json.dumps({"label": row["text"].upper()}).encode())

HTTPServer.request_queue_size = 200
api = HTTPServer(("127.0.0.1", 0), Api)
print(api.server_port, flush=True)
api.serve_forever()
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


def program(file: str) -> str:
    """The python blocks of a page, or an example, for the cluster of these tests."""
    text = read(file)
    source = "\n".join(code for code, _ in BLOCK.findall(text)) or text
    return source.replace('"prod"', f'"{CLUSTER}"')


def run(source: str) -> dict[str, Any]:
    Path("job.py").write_text(source)
    return runpy.run_path(str(Path("job.py").absolute()), run_name="__main__")


def check_output(page: str, printed: str) -> None:
    for _, output in BLOCK.findall(read(page)):
        assert output in printed


@pytest.fixture(scope="module")
def cluster(
    ray_session: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[raycons.Cluster]:
    root = tmp_path_factory.mktemp("guides")
    with raycons.start(CLUSTER, replicas=1, path=root) as started:
        yield started
    raycons.stop(CLUSTER, destroy=True, path=root)


@pytest.fixture
def folder(
    cluster: raycons.Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Path]:
    monkeypatch.chdir(tmp_path)
    yield tmp_path
    for job in cluster.jobs():
        job.delete()


def test_the_guide_to_maps_prints_what_it_shows(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = "docs/guides/maps.md"
    run(program(page))
    check_output(page, capsys.readouterr().out)
    assert list(pandas.read_json("words.jsonl", lines=True)["result"]) == [1, 3]


def test_fixed_code_adds_the_bad_row_to_the_output(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    page = "docs/guides/files.md"
    with pytest.warns(RuntimeWarning, match="999 rows"):
        run(program(page))
    check_output(page, capsys.readouterr().out)
    assert sorted(pandas.read_parquet("counts")["id"]) == [*range(1000)]


@contextmanager
def mock_api() -> Iterator[str]:
    """Serves `API` on a free port, and yields its URL."""
    with (
        Path("api.log").open("w") as log,
        subprocess.Popen([sys.executable, "-c", API], stdout=subprocess.PIPE, stderr=log) as api,
    ):
        try:
            yield f"http://127.0.0.1:{int(api.stdout.readline())}"
        finally:
            api.kill()


def statuses() -> Counter[str]:
    """How often the mock API has responded with each status."""
    return Counter(re.findall(r'" (\d+) -', Path("api.log").read_text()))


@pytest.mark.long
def test_a_file_is_annotated_through_an_outage_and_only_appended_rows_cost_more(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with mock_api() as url:
        monkeypatch.setattr(sys, "argv", ["annotate.py", url, "reviews.jsonl", "annotated.jsonl"])
        for total in 200, 210:
            reviews = pandas.DataFrame({"text": [f"review {n}" for n in range(total)]})
            reviews.to_json("reviews.jsonl", orient="records", lines=True)
            run(program("examples/annotate.py"))
            assert statuses()["200"] == total and statuses()["503"]
    labels = pandas.read_json("annotated.jsonl", lines=True)["label"]
    assert list(labels) == [f"REVIEW {n}" for n in range(210)]


@pytest.mark.long
def test_optuna_resumes_after_a_kill_and_repeats_no_finished_trial(
    folder: Path, cluster: raycons.Cluster
) -> None:
    import ray

    trials, hanging = folder / "trials", folder / "hanging"
    objective = OBJECTIVE.format(trials=str(trials), hanging=str(hanging))
    source = program("examples/tune.py").replace(
        "def objective(params: dict) -> float:\n", objective
    )
    Path("tune.py").write_text(source)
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
    finished = run(source)["finished"]

    rates = [str(trial.params["rate"]) for trial in finished]
    begun = Counter(line.split()[0] for line in trials.read_text().splitlines())
    assert (len(rates), set(rates)) == (20, set(begun))
    assert [*(begun - Counter(rates))] == [interrupted]


def test_the_reasons_to_wait_are_those_of_the_code() -> None:
    code = "".join(path.read_text() for path in (ROOT / "raycons/features/jobs/maps").rglob("*.py"))
    table = rows(read("docs/reference/jobs.md"), "the reason")
    reasons = {quoted(row[0])[0].removesuffix(" ...") for row in table}
    assert {reason for reason in reasons if reason not in code} == {"No module named"}  # Python's
