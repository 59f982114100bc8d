"""Writes the file of an export, in a folder or a bucket. It replaces an earlier one atomically."""

import math
import os
import re
import secrets
import shutil
import tempfile
import warnings
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from decimal import Decimal
from functools import partial
from hashlib import blake2b
from importlib.util import find_spec
from pathlib import Path
from typing import IO, Any, Protocol

from raycons.errors import BadArgument, OutputUnreachable, Unsupported
from raycons.features.buckets.addresses import file_address, is_in_cloud
from raycons.features.buckets.errors import cause_of
from raycons.features.jobs.maps.tables.spool import Spool
from raycons.features.jobs.maps.tables.values import as_json, as_text
from raycons.runtime.system import disks
from raycons.util.formatting import brief
from raycons.util.spreadsheets import escape_formula

REQUEST = timedelta(minutes=5)  # for one piece
PIECE_BYTES, PIECES_AT_ONCE = 8 << 20, 2
MAX_PIECES = 9000  # S3 accepts 10,000
MAX_NAME_BYTES = 150


class PlainRows(Protocol):
    """A table of plain values and decimals."""

    @property
    def names(self) -> list[str]:
        """The names of the columns."""

    def chunks(self) -> Iterator[list[list[Any]]]:
        """Yield the values of each column, for some rows at a time."""


def write_jsonl(rows: PlainRows, sink: IO[bytes]) -> None:
    """Write an object for each row, with all columns."""
    names = rows.names
    for chunk in rows.chunks():
        for row in zip(*chunk, strict=True):
            sink.write(as_json(dict(zip(names, row, strict=True))) + b"\n")


def write_csv(rows: PlainRows, sink: IO[bytes]) -> None:
    """Write a line with the names of the columns, and one for each row, in UTF-8.

    No text in it is a formula of a spreadsheet.
    """
    names, escaped = rows.names, Counter[str]()

    def line(values: Sequence[Any]) -> bytes:
        cells = [*map(_cell, values)]
        for name, value, cell in zip(names, values, cells, strict=True):
            if cell.startswith("\"'") and not as_text(value).startswith("'"):
                escaped[name] += 1
        return (",".join(cells) + "\r\n").encode()

    sink.write(line(names))
    for chunk in rows.chunks():
        sink.writelines(map(line, zip(*chunk, strict=True)))
    if count := escaped.total():
        warnings.warn(
            f"the CSV export adds an apostrophe to {count:,} cell{'s' * (count > 1)} in "
            f"{brief([*escaped])} that a spreadsheet could run as a formula. To keep the text "
            "unchanged, export to .jsonl or .parquet",
            RuntimeWarning,
            stacklevel=1,
        )


def _cell(value: Any) -> str:
    """A cell. Text is always in quotes, so an empty one differs from a missing value.

    >>> print(*map(_cell, [-1, "-1", " =A1", True, ["a"], ""]))
    -1 "'-1" "' =A1" true "[""a""]" ""
    """
    if value is None or (type(value) is float and math.isnan(value)):
        return ""
    text = as_text(value)
    if type(value) in (bool, int, float, Decimal):
        return text
    return '"' + escape_formula(text).replace('"', '""') + '"'


def _write_parquet(spool: Spool, sink: IO[bytes]) -> None:
    from raycons.features.jobs.maps.tables.parquet import write_parquet

    write_parquet(spool, sink)


_TEXT_WRITERS: dict[str, Callable[[PlainRows, IO[bytes]], None]] = {
    ".jsonl": write_jsonl,
    ".ndjson": write_jsonl,
    ".csv": write_csv,
}


def file_name(batch: str) -> str:
    """The name of a batch's Parquet file, which no reader takes for hidden, or for a pattern.

    >>> file_name("eval-2.1"), file_name("_eval/2")
    ('eval-2.1.parquet', 'eval-2-e9de38df.parquet')
    """
    name = re.sub(r"[^\w.-]+", "-", batch).lstrip("._-")
    name = name.encode()[:MAX_NAME_BYTES].decode(errors="ignore")
    if name != batch:  # so that two batches have two files
        digest = blake2b(batch.encode(errors="backslashreplace"), digest_size=4).hexdigest()
        name = f"{name}-{digest}".lstrip("-")
    return f"{name}.parquet"


class Destination:
    """A file whose suffix names its format."""

    def __init__(self, place: object, name: str = "") -> None:
        """The file `place`, or the file `name` in that folder. Raises BadArgument, Unsupported."""
        if (url := file_address(place)) is None:
            raise BadArgument(
                f"cannot write to {brief(place)}: expected a path, or a URL such as "
                "s3://bucket/path, gs://bucket/path or az://container/path"
            )
        self.url = f"{url.rstrip('/')}/{name}" if name else url
        suffix = os.path.splitext(self.url)[1].lower()
        if suffix not in (".parquet", *_TEXT_WRITERS):
            raise BadArgument(
                f"cannot write {self.url}: its name must end in .parquet, .jsonl or .csv"
            )
        self.write_text = _TEXT_WRITERS.get(suffix)  # None: Parquet
        self._path = None if is_in_cloud(self.url) else Path(os.path.realpath(self.url))
        for module, is_used in (("pyarrow", suffix == ".parquet"), ("obstore", not self._path)):
            if is_used and find_spec(module) is None:
                raise Unsupported(
                    f"writing {self.url} requires {module}: pip install 'raycons[data]'"
                )

    def scratch(self) -> IO[bytes]:
        """A temporary file: beside a local destination, since /tmp may be small, or in memory."""
        with self.errors():
            if self._path is not None:
                self._path.parent.mkdir(parents=True, exist_ok=True)
                if self._path.is_dir():
                    raise OutputUnreachable(f"{self.url} cannot be written: it is a folder")
            return tempfile.TemporaryFile(prefix=".raycons-", dir=self._path and self._path.parent)

    def write(self, spool: Spool) -> None:
        """Write the rows. Raises OutputUnreachable."""
        self.write_with(partial(self.write_text or _write_parquet, spool))

    def write_with(self, write: Callable[[IO[bytes]], None]) -> None:
        """Store what `write` writes. Raises OutputUnreachable."""
        with self.errors():
            if self._path is None:
                with self.scratch() as file:
                    write(file)
                    self._upload(file)
                return
            hidden = self._path.with_name(f".raycons-{secrets.token_hex(8)}")
            try:
                with hidden.open("xb") as file:
                    with suppress(OSError):  # a private file stays private
                        shutil.copymode(self._path, hidden)
                    write(file)
                    file.flush()
                    disks.sync(file.fileno())
                hidden.replace(self._path)
            finally:
                hidden.unlink(missing_ok=True)

    def _upload(self, file: IO[bytes]) -> None:
        from raycons.features.buckets.stores import open_store

        scheme, _, bucket, name = self.url.split("/", 3)
        piece_bytes = max(PIECE_BYTES, file.tell() // MAX_PIECES)
        file.seek(0)
        try:
            store = open_store(f"{scheme}//{bucket}", REQUEST)
            store.put(name, file, chunk_size=piece_bytes, max_concurrency=PIECES_AT_ONCE)
        except Exception as error:  # noqa: BLE001  the libraries have no common class for them
            raise OutputUnreachable(f"{self.url} cannot be written: {cause_of(error)}") from None

    @contextmanager
    def errors(self) -> Iterator[None]:
        """Raise OutputUnreachable for an error of this host's disks."""
        try:
            yield
        except OSError as error:
            if error.errno is None:  # such as the TimeoutError of a wait
                raise
            raise OutputUnreachable(f"{self.url} cannot be written: {error}") from error
