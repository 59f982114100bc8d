"""Embeds a folder of documents with a small model, and finds those nearest to a question.

    pip install sentence-transformers
    python examples/embed.py docs "What happens when a disk is full?"

Kill this program at any moment, and run it again: it goes on. After you have added or edited
documents, only these are embedded. `raycons batch` shows the progress in another terminal.
"""

from __future__ import annotations

import sys
from pathlib import Path

import numpy as np

import raycons

MODEL = "sentence-transformers/all-MiniLM-L6-v2"


class Embedder:
    """Each worker loads the model once."""

    def __init__(self) -> None:
        from sentence_transformers import SentenceTransformer

        self.model = SentenceTransformer(MODEL)

    def __call__(self, document: tuple[str, str]) -> np.ndarray:
        _, text = document
        # The model reads only some hundred words at once, so each paragraph gets a vector.
        return self.model.encode(text.split("\n\n"), normalize_embeddings=True)


def main(folder: Path, question: str) -> None:
    """Print the three documents with the paragraphs nearest to the question."""
    paths = sorted(path for path in folder.rglob("*") if path.suffix in (".md", ".txt"))
    documents = ((str(path), path.read_text(errors="replace")) for path in paths)

    cluster = raycons.start("embed")
    name = f"embed {folder}"
    batch = cluster.map(name, Embedder, documents, key=lambda each: each[0], parallel=2)

    wanted = Embedder()(("", question))[0]
    scores = [float((vectors @ wanted).max()) for vectors in batch]
    for score, path in sorted(zip(scores, paths, strict=True), reverse=True)[:3]:
        print(f"{score:.2f} {path.relative_to(folder)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve(), sys.argv[2])
