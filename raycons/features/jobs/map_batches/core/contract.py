"""The interfaces through which a shard reaches its storage, its function and its unit.

They are implemented once for production, and once for the model in the tests.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from typing import IO, Any, NamedTuple, Protocol

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.tables.shards import BadRow, Rows
from raycons.features.jobs.map_batches.core.batching import Batch
from raycons.features.jobs.map_batches.core.blame import Blame, Death
from raycons.features.jobs.map_batches.core.call_records import EncodedRows, Segments
from raycons.features.jobs.map_batches.core.format import Footer
from raycons.features.jobs.map_batches.core.ranges import Ranges
from raycons.features.jobs.maps.core.streaks import Streak
from raycons.features.jobs.maps.storage.row_records import UnitRows
from raycons.features.user_functions.symptoms import Symptom


class Overtaken(Exception):
    """Another worker, or another run of the job, has changed what this step relies on."""


class Unwanted(Overtaken):
    """The folder's record asks for other inputs or other code than the cluster has."""


class SchemaConflict(BadArgument):
    """A column has two types that no common one can hold."""


# --- the output -----------------------------------------------------------------------------------


class Staged(Protocol):
    """A whole file without a name. Both methods return when the named file is durable."""

    def create(self, name: str) -> None:
        """Give it this name; raises Overtaken if the name is taken, or the file was revoked."""

    def replace(self, name: str, tag: str) -> None:
        """Replace the file that has this name and tag; raises Overtaken as `create` does."""


class Store(Protocol):
    """A folder, or a prefix in a bucket. All methods block, and raise OutputUnreachable."""

    url: str

    def make(self) -> None:
        """Create it, unless it exists. Nothing else does: a missing folder may be a lost mount."""

    def list(self) -> dict[str, str]:
        """The tags of the files at its top, by name; "" for a folder. A tag names one content."""

    def walk(self, folder: str) -> Sequence[str]:
        """The names of all files below a folder."""

    def sizes(self, folder: str) -> dict[str, int]:
        """The sizes in bytes of all files below a folder, by name."""

    def open(self, name: str) -> AbstractContextManager[tuple[IO[bytes], str]]:
        """A stream that can seek, and the file's tag; raises FileNotFoundError."""

    def stage(
        self, folder: str, write: Callable[[IO[bytes]], object]
    ) -> AbstractContextManager[Staged]:
        """Write a file for the time of the block. Deleting what is in `folder` revokes it.

        All who may replace the same file use the same `folder`.
        """

    def copy(self, name: str, target: str) -> None:
        """Copy a file durably; raises Overtaken if it is gone. `target` is free, or such a copy."""

    def delete(self, names: Sequence[str]) -> None:
        """Delete these files, as far as they exist."""


class Computed(NamedTuple):
    """The results of calls that are in no file yet."""

    results: Sequence[Any] = ()
    calls: bytes = b""  # their entries, in the same order; see `call_records`


class Codec(Protocol):
    """The format of the data files. A schema is bytes; b"": no columns are known."""

    def describe(self, stream: IO[bytes], where: str) -> tuple[Footer, bytes] | None:
        """The footer and the schema of a file; None: it is none of ours."""

    def calls(self, stream: IO[bytes]) -> Segments:
        """The record of the calls in one of our files."""

    def encode_rows(self, rows: Any) -> EncodedRows:
        """Encode input rows for their digests."""

    def count_rows(self, results: Sequence[Any]) -> int:
        """The number of output rows in these results."""

    def unify(self, schemas: Iterable[bytes], results: Iterable[Any] = ()) -> bytes:
        """The schema that holds these and those of the results; raises SchemaConflict."""

    def is_complete(self, schema: bytes) -> bool:
        """Whether there are columns, and values have shown the type of each."""

    def write(
        self,
        sink: IO[bytes],
        files: Iterable[IO[bytes]],
        computed: Computed,
        schema: bytes,
        footer: Footer,
    ) -> None:
        """Write the rows of the files, and then the new ones; raises SchemaConflict.

        The new calls belong to the code of the footer's round.
        """

    def extract(
        self, sink: IO[bytes], file: IO[bytes], rows: Ranges, calls: Segments, footer: Footer
    ) -> None:
        """Write these output rows of a file, with its schema and a new record of their calls."""

    def check_lossless(self, file: IO[bytes], schema: bytes) -> None:
        """Raise SchemaConflict if a cast to this schema would change a value in the file."""


# --- the input and the function -------------------------------------------------------------------


class Input(Protocol):
    """The rows of one shard. All methods raise the errors of `File.open`."""

    def read(self, start: int) -> Iterator[Rows | BadRow]:
        """The rows from this position on."""

    def locate(self, positions: Sequence[int]) -> Sequence[int]:
        """The numbers of these rows in the file."""


class Returned(NamedTuple):
    """A call has ended, with all that it has returned or yielded."""

    results: Sequence[Any]
    size_bytes: int


class Raised(NamedTuple):
    """A call has raised. What it has yielded before is dropped."""

    error: str
    traceback: str
    is_final: bool = False  # no attempt would mend it
    symptom: Symptom = Symptom.ROW


class Postponed(NamedTuple):
    """A call has raised RetryAfter."""

    delay_s: float


class Stuck(NamedTuple):
    """A call has exceeded `at_most`, and only the end of the process stops it."""

    error: str
    traceback: str


Outcome = Returned | Raised | Postponed | Stuck


class Calls(Protocol):
    """Calls the user's function, in other threads than that of the attempt."""

    def now(self) -> float:
        """The seconds on a monotonic clock."""

    def sleep(self, seconds: float) -> None:
        """Let time pass. The calls that end meanwhile stay for `wait`."""

    def start(self, batch: Batch) -> None:
        """Begin a call, with a form of the rows that is its own."""

    def wait(self, timeout_s: float) -> Sequence[tuple[Batch, Outcome]]:
        """The calls that have ended, as soon as there are some, or after this time."""


# --- the cluster ----------------------------------------------------------------------------------


class Unit(Protocol):
    """The unit of the batch that a shard is."""

    number: int  # in the batch
    streak: Streak  # of its run
    run: int  # the number of this attempt's run
    last_death: Death | None  # of the unit's workers

    def load(self) -> Blame | None:
        """The last checkpoint."""

    def save(self, blame: Blame) -> None:
        """Store a checkpoint, unless a later attempt has."""

    def count(self, rows: UnitRows) -> None:
        """Report the rows so far. The unit adds the fields that describe its run."""

    def fence(self) -> None:
        """Raise Overtaken unless the batch still wants this attempt's result."""
