"""The examples with `cluster.map` run as they are, and stay short."""

import runpy
import sys
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

import raycons

EXAMPLES = Path(raycons.__file__).parent.parent / "examples"

# In place of the model, which is not installed: a text is its share of the letters a and b.
STAND_IN = """
import numpy as np

class SentenceTransformer:
    def __init__(self, name): ...

    def encode(self, texts, normalize_embeddings):
        with open(__file__ + ".diary", "a") as file:
            print(*texts, file=file)
        return np.array([[text.count(letter) / len(text) for letter in "ab"] for text in texts])
"""

Run = Callable[..., list[str]]


@pytest.fixture(scope="module")
def _cluster(ray_session: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    root = tmp_path_factory.mktemp("examples")
    with raycons.start("examples", replicas=1, path=root):
        yield
    raycons.stop("examples", destroy=True, path=root)


@pytest.fixture
def run(
    _cluster: None,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> Iterator[Run]:
    """Runs an example in this process; returns the lines that it prints."""
    (tmp_path / "sentence_transformers.py").write_text(STAND_IN)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.syspath_prepend(EXAMPLES)

    def run(example: str, *arguments: object) -> list[str]:
        monkeypatch.setattr(sys, "argv", [example, *map(str, arguments)])
        runpy.run_path(str(EXAMPLES / example), run_name="__main__")
        return [line for line in capsys.readouterr().out.splitlines() if "pid=" not in line]

    yield run
    for module in ("models", "sentence_transformers"):
        sys.modules.pop(module, None)


class Site(BaseHTTPRequestHandler):
    """Pages, and an API that answers a question such as "500 429" with these statuses first."""

    asked: Counter[str] = Counter()  # noqa: RUF012

    def do_GET(self) -> None:
        self._answer(404 if self.path == "/dead" else 200, f"<p>{self.path[1:]}</p>")

    def do_POST(self) -> None:
        prompt = self.rfile.read(int(self.headers["Content-Length"])).decode()
        statuses = [int(word) for word in prompt.split() if word.isdigit()]
        self.asked[prompt] += 1
        self._answer([*statuses, 200][self.asked[prompt] - 1], prompt.upper())

    def _answer(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Retry-After", "0.1")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def site() -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Site, bind_and_activate=False) as server:
        server.request_queue_size = 256
        server.server_bind()
        server.server_activate()
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_only_new_and_edited_documents_are_embedded(run: Run, tmp_path: Path) -> None:
    def nearest(**documents: str) -> list[str]:
        for name, text in documents.items():
            (tmp_path / f"{name}.txt").write_text(text)
        return run("embed.py", tmp_path, "b")

    assert nearest(one="aa", two="ab") == ["0.50 two.txt", "0.00 one.txt"]
    assert nearest(one="bb", new="aaab") == ["1.00 one.txt", "0.50 two.txt", "0.25 new.txt"]
    embedded = (tmp_path / "sentence_transformers.py.diary").read_text().split()
    assert sorted(embedded) == ["aa", "aaab", "ab", "b", "b", "bb"]


def test_a_flaky_api_is_asked_until_it_answers(run: Run, site: str, tmp_path: Path) -> None:
    prompts = ["busy 429 429", "broken 500", "bad 400", *(f"q{n}" for n in range(30))]
    (tmp_path / "prompts").write_text("\n".join([*prompts, "", "", "q0"]))
    results = [f"{each}: {each.upper()}" for each in prompts]
    results[2] = "bad 400: refused with status 400"
    for _ in range(2):
        assert run("ask.py", site, tmp_path / "prompts") == results
    assert [Site.asked[each] for each in prompts] == [3, 2, 1, *[1] * 30]


def test_a_sweep_finds_the_best_rate(run: Run) -> None:
    assert run("sweep.py") == ["loss 0.000 at rate 0.1"]


def test_pages_are_parsed_and_embedded(run: Run, site: str) -> None:
    printed = run("parse_and_embed.py", f"{site}/ab", f"{site}/dead", f"{site}/b")
    assert printed == [f"{site}/ab [0.5 0.5]", f"{site}/b [0. 1.]"]
