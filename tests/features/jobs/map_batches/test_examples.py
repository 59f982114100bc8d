"""The examples with `map_batches` run as they are, with real models from Hugging Face."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.cli.sandbox import Sandbox

# They need the extra dev-models. Each worker holds a model, and keeps a core busy.
pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(1800)]

EXAMPLES = Path(__file__).parents[4] / "examples"
# The sandbox has an empty home, where the models would be downloaded each time.
MODELS = os.environ.get("HF_HOME", str(Path.home() / ".cache" / "huggingface"))

# Added to models.py: the process ends in the middle of the model's first call.
CRASHES_ONCE = """

class Answerer(Answerer):
    def __init__(self):
        super().__init__()
        self.model.decoder.register_forward_hook(self.crash)

    def crash(self, *_):
        import contextlib, os, signal

        with contextlib.suppress(FileExistsError):
            os.mkdir({marker!r})
            os.kill(os.getpid(), signal.SIGSEGV)
"""


def run(sandbox: Sandbox, program: Path, *arguments: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, program, *map(str, arguments)],
        env=sandbox.environment | {"HF_HOME": MODELS},
        capture_output=True,
        text=True,
        timeout=800,
        check=False,
    )


def lines(done: subprocess.CompletedProcess[str], code: int = 0) -> list[str]:
    assert done.returncode == code, done.stderr
    return [line for line in done.stdout.splitlines() if "pid=" not in line]


def test_a_folder_is_embedded_and_then_only_its_new_file(sandbox: Sandbox, tmp_path: Path) -> None:
    def nearest(name: str, texts: list[str], question: str) -> str:
        pq.write_table(pa.table({"text": texts}), inputs / f"{name}.parquet")
        done = run(sandbox, EXAMPLES / "embed_files.py", inputs, output, question)
        return lines(done)[0].partition(" ")[2]

    inputs, output = tmp_path / "reviews", tmp_path / "vectors"
    inputs.mkdir()
    texts = ["The screen is too dark.", "One charge gets me through two days.", "It came late."]
    assert nearest("may", texts, "Does the battery last?") == texts[1]
    written = {file: file.stat().st_mtime_ns for file in output.glob("*.parquet")}
    new = ["The speakers are loud and clear."]
    assert nearest("june", new, "How is the sound?") == new[0]
    rows = pq.read_table(output).to_pylist()
    assert sorted(row["text"] for row in rows) == sorted([*texts, *new])
    assert {len(row["vector"]) for row in rows} == {384}
    assert written and {file: file.stat().st_mtime_ns for file in written} == written


def test_each_prompt_has_one_answer_after_the_model_has_crashed(
    sandbox: Sandbox, tmp_path: Path
) -> None:
    program = Path(shutil.copy(EXAMPLES / "answer_files.py", tmp_path))
    crash = CRASHES_ONCE.format(marker=str(crashed := tmp_path / "crashed"))
    (tmp_path / "models.py").write_text((EXAMPLES / "models.py").read_text() + crash)
    prompts = [f"Translate to German: I have {count} books." for count in range(2, 14)]
    file, output = tmp_path / "prompts.jsonl", tmp_path / "answers"
    file.write_text("\n".join([*(json.dumps({"prompt": each}) for each in prompts), '{"prom']))

    *answers, failure = lines(run(sandbox, program, file, output), code=1)
    assert crashed.exists() and failure.startswith(f"{file}:13 failed: ")
    assert len(answers) == len(prompts)
    rows = pq.read_table(output).to_pylist()
    assert sorted(row["prompt"] for row in rows) == sorted(prompts)
    assert all("Ich habe" in row["answer"] for row in rows), rows
