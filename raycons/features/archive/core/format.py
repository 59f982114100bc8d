r"""The objects of an archive: their names and their contents. Every later version reads these.

    claims/000007                        JSON, a `Claim`: written if absent, and never deleted
    claims/000007.begun                  empty: the run has had a snapshot or a `from`
    000007/snapshot-<index>              a `Snapshot`: the whole state, with history and sessions
    000007/part-<index>-<copy>-<number>  a `Part`: what did not fit into that snapshot's object
    000007/from-000005-<index>           a `Resumption`: in place of a first snapshot
    000007/log-<first>-<last>            a `Segment`: committed entries
    000007/heartbeat                     JSON, a `Heartbeat`
    000007/summary                       JSON, a `Summary`: only for people, and it may be missing

The objects with data are `MAGIC`, a map in msgpack, and the CRC-32 of both (4 bytes, big-endian).
Each contains its own name and the cluster's UUID, so that a misplaced one is refused. Readers skip
names and fields that they do not know; a change that they must not skip needs another `VERSION`.
"""

import re
import zlib
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from raycons.consensus.contract import Entry
from raycons.consensus.quorum import Index
from raycons.errors import ArchiveCorrupt, StoreFormatMismatch
from raycons.features.archive.core.contract import Listed
from raycons.runtime.member.storage.layout import LogBase

VERSION = 1
MAGIC = b"raycons archive %d\n" % VERSION
CLAIMS = "claims"
CRC_BYTES = 4

_CLAIM = re.compile(rf"{CLAIMS}/(\d+)(\.begun)?")
_OBJECT = re.compile(r"(\d+)/(snapshot|part|from|log|heartbeat|summary)((?:-\d+)*)")
_NUMBERS = {"snapshot": 1, "part": 3, "from": 2, "log": 2, "heartbeat": 0, "summary": 0}


class Claim(msgspec.Struct, frozen=True, kw_only=True):
    """Says who owns the archive from this run on."""

    version: int  # of the format in which the run writes
    run: int
    token: str  # random, so that the claimant recognizes its claim after a lost answer
    cluster: str
    uuid: str
    url: str  # the archive's own address, which a copy of its objects does not have
    since: int  # the cluster's first run; earlier ones belong to a cluster that was destroyed
    hostname: str
    made_at: float  # seconds since 1970
    serial: int = 0  # orders the disks of the cluster's runs, also across a move; see `Link`
    adopted: bool = False  # the cluster had disks before it had this archive
    destroyed: bool = False  # a tombstone: the cluster has ended, and this run writes nothing
    moved_to: str = ""  # the cluster goes on at this address, and this run writes nothing
    # The endpoint or the account at which `url` was used. It is left out for a folder, and by
    # releases before 0.3.0, whose claims must be encoded again as they were.
    server: str | msgspec.UnsetType = msgspec.UNSET


class Heartbeat(msgspec.Struct, frozen=True):
    """A sign of life of a run that has written nothing else for a while."""

    made_at: float  # makes each one differ from the last
    ended: bool = False  # the next run need not wait for silence
    complete: bool = False  # nor for disks: the archive has all that they have
    archived: Index = 0  # shows if the last segments are missing


class BatchSummary(msgspec.Struct, frozen=True, kw_only=True):
    """How far a batch has come; a job over files counts rows."""

    name: str
    state: str  # finished, unfinished, paused or cancelled
    done: int
    failed: int
    total: int
    estimated: bool = False  # the total is a guess, or more inputs follow
    output: str = ""  # of a job over files
    trouble: str = ""  # why it is paused


class Summary(msgspec.Struct, frozen=True):
    """The batches of the cluster. The archive has at least these results."""

    made_at: float  # seconds since 1970
    count: int  # `batches` may have only some
    batches: tuple[BatchSummary, ...]


class Position(msgspec.Struct, frozen=True, array_like=True):
    """Identifies an entry. Two histories may agree in its index and term, but not in its time."""

    index: Index
    term: int
    time_us: int | None  # None: unknown, because the log no longer had the entry


class StoredObject(msgspec.Struct, frozen=True, kw_only=True):
    """What every checksummed object of an archive holds."""

    name: str
    uuid: str


class Dated(StoredObject, frozen=True, kw_only=True):
    """What segments, snapshots and resumptions share."""

    last: Position  # the last entry that the archive includes with this object
    made_at: float  # seconds since 1970


class Resumption(Dated, frozen=True, kw_only=True):
    """The run began on disks that had all of an earlier run up to `last`, and continues its log."""


class Segment(Dated, frozen=True, kw_only=True):
    """Consecutive committed entries. Two segments of one run may overlap."""

    entries: tuple[Entry, ...]


class Part(StoredObject, frozen=True, kw_only=True):
    """Some of a state, as msgpack lists of (table, key, value): see `member.storage.state_view`."""

    pieces: tuple[bytes, ...]


class Snapshot(Dated, frozen=True, kw_only=True):
    """A whole state: that in its parts, which were written before, and its own `pieces`."""

    settings: str  # `ClusterSettings` in JSON; the limits among them affect what commands do
    store_format: int  # of the records
    commands: int  # the group's version
    time_us: int  # the replicated time of the state
    copy: int  # in the names of its parts
    parts: int
    pieces: tuple[bytes, ...]
    term: int = 0  # of the state: above that of `last` if that entry is void; 0 before 0.8.0

    @property
    def base(self) -> LogBase:
        """The last entry, as it was applied."""
        return LogBase(self.last.index, self.term or self.last.term, self.time_us)


def encode(content: StoredObject) -> bytes:
    """An object with data, as it is stored."""
    stored = bytearray(MAGIC)
    msgspec.msgpack.Encoder().encode_into(content, stored, len(MAGIC))
    stored += zlib.crc32(stored).to_bytes(CRC_BYTES)
    return bytes(stored)


def decode[Content: StoredObject](
    stored: bytes, kind: type[Content], url: str, name: str, uuid: str
) -> Content:
    """The content of the object `name` of cluster `uuid`. Raises ArchiveCorrupt."""
    checked, crc = memoryview(stored)[:-CRC_BYTES], int.from_bytes(stored[-CRC_BYTES:])
    if not stored.startswith(MAGIC) or zlib.crc32(checked) != crc:
        raise damaged(url, f"{name} does not match its checksum")
    try:
        content = msgspec.msgpack.decode(checked[len(MAGIC) :], type=kind)
    except msgspec.MsgspecError as error:
        raise damaged(url, f"{name} cannot be read: {error}") from None
    if (content.name, content.uuid) != (name, uuid):
        raise damaged(url, f"{name} was written as {content.name}, by cluster {content.uuid}")
    return content


def encode_json(content: Claim | Heartbeat | Summary) -> bytes:
    """A claim, a heartbeat or a summary, as it is stored: for people to read, too."""
    return msgspec.json.format(msgspec.json.encode(content)) + b"\n"


class _Version(msgspec.Struct):
    version: int


def decode_claim(stored: bytes, url: str, run: int) -> Claim:
    """The claim of `run`. Raises ArchiveCorrupt; StoreFormatMismatch for a newer format."""
    try:
        version = msgspec.json.decode(stored, type=_Version).version
        if version > VERSION:
            raise StoreFormatMismatch(
                f"the archive {url} has format {version}, but this version reads only up to "
                f"{VERSION}: upgrade raycons"
            )
        claim = msgspec.json.decode(stored, type=Claim)
    except (msgspec.MsgspecError, UnicodeError) as error:
        raise damaged(url, f"{claim_name(run)} cannot be read: {error}") from None
    if claim.run != run:
        raise damaged(url, f"{claim_name(run)} is the claim of run {claim.run}")
    return claim


def damaged(url: str, what: str) -> ArchiveCorrupt:
    """The error for an archive that has lost something."""
    return ArchiveCorrupt(
        f"the archive {url} is damaged: {what}. Restore the object, for example from the bucket's "
        "earlier versions, and make sure that no lifecycle rule expires current objects"
    )


# --- names ----------------------------------------------------------------------------------------


def claim_name(run: int) -> str:
    """The name of a run's claim."""
    return f"{CLAIMS}/{run:06}"


def begun_name(run: int) -> str:
    """The name of the object that shows that a run had data."""
    return f"{claim_name(run)}.begun"


def run_folder(run: int) -> str:
    """The folder of a run's objects."""
    return f"{run:06}"


def heartbeat_name(run: int) -> str:
    """The name of a run's heartbeat."""
    return f"{run_folder(run)}/heartbeat"


def summary_name(run: int) -> str:
    """The name of a run's summary."""
    return f"{run_folder(run)}/summary"


def snapshot_name(run: int, index: Index) -> str:
    """The name of a snapshot whose last entry is `index`."""
    return f"{run_folder(run)}/snapshot-{index:020}"


def part_name(run: int, index: Index, copy: int, number: int) -> str:
    """The name of a part of a snapshot."""
    return f"{run_folder(run)}/part-{index:020}-{copy}-{number:06}"


def resumption_name(run: int, earlier: int, index: Index) -> str:
    """The name of the object by which `run` continues the run `earlier` after `index`."""
    return f"{run_folder(run)}/from-{earlier:06}-{index:020}"


def segment_name(run: int, first: Index, last: Index) -> str:
    """The name of a segment.

    >>> segment_name(7, 12, 40)
    '000007/log-00000000000000000012-00000000000000000040'
    """
    return f"{run_folder(run)}/log-{first:020}-{last:020}"


class Stored(NamedTuple):
    """An object of a run, as its name describes it."""

    name: str
    size_bytes: int
    run: int
    kind: str  # snapshot | part | from | log | heartbeat | summary
    numbers: tuple[int, ...]

    @property
    def last(self) -> Index:
        """The last entry that it includes; 0 for a heartbeat or a summary."""
        return self.numbers[0 if self.kind == "part" else -1] if self.numbers else 0


def objects_of_runs(listing: Iterable[Listed]) -> list[Stored]:
    """The objects of runs in a listing, in the order of their names.

    >>> [each[2:] for each in objects_of_runs([Listed("000007/log-3-5", 9), Listed("notes", 1)])]
    [(7, 'log', (3, 5))]
    """
    found = []
    for name, size_bytes in sorted(listing):
        if match := _OBJECT.fullmatch(name):
            numbers = tuple(map(int, match[3].split("-")[1:]))
            if len(numbers) == _NUMBERS[match[2]]:
                found.append(Stored(name, size_bytes, int(match[1]), match[2], numbers))
    return found


def newest_runs(listing: Iterable[Listed]) -> tuple[int, int]:
    """The newest run with a claim, and the newest that has begun; 0 where there is none."""
    matches = [match for each in listing if (match := _CLAIM.fullmatch(each.name))]
    claimed = max((int(match[1]) for match in matches if not match[2]), default=0)
    return claimed, max((int(match[1]) for match in matches if match[2]), default=0)
