"""The raw data inside the page: the directory as a zip, which `raycons report` can read again."""

import io
import zipfile
from pathlib import Path
from typing import NamedTuple

from raycons.lab.bench.suite.records import SUITE

# Browsers refuse links over 2 MB, and base64 adds a third.
MAX_BYTES = 1_400_000


class Archive(NamedTuple):
    """A zip, and the files that did not fit."""

    content: bytes
    left_out: list[Path]


def pack(directory: Path, max_bytes: int = MAX_BYTES) -> Archive:
    """Pack the records and as many samples as fit, from the smallest, and then their operations."""
    records = [directory / SUITE, *sorted((directory / "results").glob("*.json"))]
    samples = [
        file
        for folder in ("samples", "operations")
        for file in sorted((directory / folder).glob("*.npz"), key=lambda it: it.stat().st_size)
    ]
    left_out = []
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for file in [*records, *samples]:
            if not file.is_file():
                continue
            if buffer.tell() + file.stat().st_size > max_bytes:
                left_out.append(file)
                continue
            archive.write(file, Path(directory.resolve().name) / file.relative_to(directory))
    return Archive(buffer.getvalue(), left_out)
