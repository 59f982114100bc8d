"""The functions that both systems run.

They are local, and use nothing of this module, so that Ray Data's workers do not import raycons.
Each call appends its number of rows to a journal, which outlives the cluster. `Sleeps` and
`Requests` return their times instead.
"""

import asyncio
import importlib
import os
import signal
import time
from collections.abc import AsyncIterator, Callable
from random import Random
from typing import Any, Literal, NamedTuple

import numpy as np

from raycons.lab.bench.work.map_jobs import MODEL

WIDTH = 384  # of a vector, as the model's: 1.5 KB
DISTINCT_VECTORS = 4096
BAD_ROW = 620

Columns = dict[str, Any]
Fault = Literal["raises", "crashes", "hangs"]


class Vectors(NamedTuple):
    """A class that makes a vector for each row, at no cost but its sleep."""

    row_s: float = 0.0

    def build(self, journal: str) -> Callable[..., Any]:
        row_s = self.row_s

        class Embedder:
            def __init__(self) -> None:
                self._table = np.random.default_rng(0).random((DISTINCT_VECTORS, WIDTH), "float32")

            def __call__(self, batch: Columns) -> Columns:
                ids = batch["id"]
                with open(journal, "a") as file:
                    file.write(f"{len(ids)}\n")
                time.sleep(row_s * len(ids))
                # No two are equal, or Parquet would compress them as it cannot with real ones.
                scales = (1 + ids[:, None] / 1e6).astype("float32")
                return {"id": ids, "vector": self._table[ids % DISTINCT_VECTORS] * scales}

        return Embedder


class Model(NamedTuple):
    """A class that embeds each text with a real model."""

    name: str = MODEL

    def build(self, journal: str) -> Callable[..., Any]:
        """The class."""
        name = self.name

        class Embedder:
            def __init__(self) -> None:
                library = importlib.import_module("sentence_transformers")
                self._model = library.SentenceTransformer(name)

            def __call__(self, batch: Columns) -> Columns:
                with open(journal, "a") as file:
                    file.write(f"{len(batch['id'])}\n")
                return {"id": batch["id"], "vector": self._model.encode(batch["text"].tolist())}

        return Embedder


class Lengths(NamedTuple):
    """A function that returns the length of each text; the edited one adds 1."""

    fault: Fault | None = None  # what `BAD_ROW` does
    row_s: float = 0.0
    is_edited: bool = False

    def build(self, journal: str) -> Callable[..., Any]:
        fault, row_s = self.fault, self.row_s

        def lengths(batch: Columns) -> Columns:
            with open(journal, "a") as file:
                file.write(f"{len(batch['id'])}\n")
            time.sleep(row_s * len(batch["id"]))
            match fault if BAD_ROW in batch["id"] else None:
                case "raises":
                    raise ValueError("a bad row")
                case "crashes":
                    os.kill(os.getpid(), signal.SIGKILL)
                case "hangs":
                    time.sleep(3600)
            return {"id": batch["id"], "length": np.array([len(text) for text in batch["text"]])}

        def edited(batch: Columns) -> Columns:
            result = lengths(batch)
            return result | {"length": result["length"] + 1}

        return edited if self.is_edited else lengths


class Sleeps(NamedTuple):
    """A class that sleeps for each row. As on a GPU, fewer than `min_rows` take no less time."""

    row_s: float
    min_rows: int = 1

    def build(self, _journal: str) -> Callable[..., Any]:
        row_s, min_rows = self

        class Sleeper:
            def __call__(self, batch: Columns) -> Columns:
                rows, began_ns = len(batch["id"]), time.monotonic_ns()
                time.sleep(row_s * max(rows, min_rows))
                return {
                    "id": batch["id"],
                    "began_ns": np.full(rows, began_ns),
                    "ended_ns": np.full(rows, time.monotonic_ns()),
                    "useful_ns": np.full(rows, int(row_s * 1e9)),
                }

        return Sleeper


class Requests(NamedTuple):
    """A class that waits for each row as for a language model: 0.5 s, with a tail of up to 4 s."""

    at_once: int

    def build(self, _journal: str) -> Callable[..., Any]:
        at_once = self.at_once

        class Client:
            def __init__(self) -> None:
                self._slots = asyncio.Semaphore(at_once)

            async def __call__(self, batch: Columns) -> AsyncIterator[Columns]:
                times = await asyncio.gather(*map(self._request, batch["id"].tolist()))
                began, ended, useful = np.array(times).T.copy()
                yield {"id": batch["id"], "began_ns": began, "ended_ns": ended, "useful_ns": useful}

            async def _request(self, id: int) -> tuple[int, int, int]:
                seconds = min(0.5 * Random(id).lognormvariate(0, 0.7), 4.0)
                async with self._slots:
                    began_ns = time.monotonic_ns()
                    await asyncio.sleep(seconds)
                    return began_ns, time.monotonic_ns(), int(seconds * 1e9)

        return Client


Function = Vectors | Model | Lengths | Sleeps | Requests
