"""The programs in examples/ do each piece of work once."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.sandbox import Sandbox

KILLER = Path(__file__).parent.parent.parent / "examples" / "killer.py"


@pytest.mark.timeout(300)
def test_each_order_counts_once_whatever_is_killed(sandbox: Sandbox) -> None:
    done = subprocess.run(
        [sys.executable, KILLER, "60", "3"],
        env=sandbox.environment,
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "killed " in done.stdout  # a quick machine may finish the orders before the next kill
    assert "60 orders with 120 pieces, each counted once" in done.stdout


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


@pytest.mark.long
def test_only_new_and_edited_documents_are_embedded(sandbox: Sandbox, tmp_path: Path) -> None:
    (tmp_path / "sentence_transformers.py").write_text(STAND_IN)

    def nearest(**documents: str) -> list[str]:
        for name, text in documents.items():
            (tmp_path / f"{name}.txt").write_text(text)
        done = subprocess.run(
            [sys.executable, KILLER.with_name("embed.py"), tmp_path, "b"],
            env=sandbox.environment | {"PYTHONPATH": str(tmp_path)},
            capture_output=True,
            text=True,
            timeout=140,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    assert nearest(one="aa", two="ab") == ["0.50 two.txt", "0.00 one.txt"]
    assert nearest(one="bb", new="aaab") == ["1.00 one.txt", "0.50 two.txt", "0.25 new.txt"]
    embedded = (tmp_path / "sentence_transformers.py.diary").read_text().split()
    assert sorted(embedded) == ["aa", "aaab", "ab", "b", "b", "bb"]
