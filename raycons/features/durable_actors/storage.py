"""Stores the state of a durable actor in the cluster's key-value store.

    raycons/actors/NAME/head              its class, its incarnation, and where it runs
    raycons/actors/NAME/file              the source file of the class
    raycons/actors/NAME/code/VERSION      digests of the class (`edits`)
    raycons/actors/NAME/fields/FIELD      a field
    raycons/actors/NAME/maps/MAP/KEY      an entry of a map
    raycons/actors/NAME/answers/NUMBER    the answers of one commit (`results`)
    raycons/actors/NAME/outcomes/NUMBER   those of the calls that changed nothing (`outcomes`)

Two copies of an actor can run at once, because Ray starts a new one when it cannot reach the other.
Each copy writes the head when it starts, and its commits only succeed while that head is unchanged.
So the older copy can commit nothing more. Only an upgrade that fails puts the old head back, having
stored nothing else; then the older copy continues.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from raycons.errors import RayconsError
from raycons.features.durable_actors.results import ResultPage
from raycons.features.kv.entries import Entry
from raycons.features.kv.handle import AsyncKv
from raycons.features.kv.parts import subfolders
from raycons.features.kv.transactions import allow_on_full_disk
from raycons.runtime.client.names import quoted, unquoted
from raycons.runtime.serialization.origins import CodeOrigin, file_of, module_of

if TYPE_CHECKING:
    from raycons.features.kv.blocking import Kv

ROOT = "raycons/actors/"
ANSWERS, OUTCOMES = b"answers/", b"outcomes/"

_decode_page = msgspec.msgpack.Decoder(ResultPage).decode


def actor_prefix(name: str) -> bytes:
    """The prefix of all keys of an actor."""
    return f"{ROOT}{quoted(name)}/".encode()


def class_label(kind: type) -> str:
    """The name of a class, for messages and comparisons."""
    return str(class_origin(kind))


def class_origin(kind: type) -> CodeOrigin:
    """Where a class is defined."""
    # The first releases stored no qualified names, because pickling by value loses them.
    return CodeOrigin(module_of(kind), kind.__name__, file_of(kind))


class ActorMetadata(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the store holds about an actor besides its state."""

    kind: str  # its class; see `class_label`
    version: int  # the class' version, from `durable(version=...)`
    parameters: list[str] = msgspec.field(name="assigned")  # of its __init__; see `defaults`
    epoch: int  # the number of starts
    made: bool  # whether its __init__ has completed, so that there is a state
    host: str
    pid: int
    # That of the stored state, until a new version has upgraded it.
    before: ActorMetadata | None = None


class Superseded(RayconsError):
    """A newer copy of the actor has started."""


class WriteBatch(msgspec.Struct):
    """Changes to commit together."""

    puts: dict[bytes, bytes] = {}
    deletes: set[bytes] = set()
    ranges: list[bytes] = []  # prefixes of which all keys are deleted
    size_bytes: int = 0

    def change(self, key: bytes, value: bytes | None) -> None:
        """Put or delete a key, instead of any earlier change of it."""
        if value is None:
            self.puts.pop(key, None)
            self.deletes.add(key)
        else:
            self.deletes.discard(key)
            self.puts[key] = value
        self.size_bytes += len(key) + len(value or b"") + 32

    def delete_all(self, prefix: bytes) -> None:
        self.puts = {key: value for key, value in self.puts.items() if not key.startswith(prefix)}
        self.deletes = {key for key in self.deletes if not key.startswith(prefix)}
        self.ranges.append(prefix)

    def add_page(self, prefix: bytes, number: int, page: ResultPage, deleted: list[int]) -> None:
        """Put a page of results, and delete the pages that it displaces."""
        self.change(prefix + b"%012d" % number, msgspec.msgpack.encode(page))
        for old in deleted:
            self.change(prefix + b"%012d" % old, None)

    def add(self, later: WriteBatch) -> None:
        """Add the changes of a later batch."""
        for prefix in later.ranges:
            self.delete_all(prefix)
        self.deletes -= later.puts.keys()
        for key in later.deletes:
            self.puts.pop(key, None)
        self.puts |= later.puts
        self.deletes |= later.deletes
        self.size_bytes += later.size_bytes

    def __bool__(self) -> bool:
        return bool(self.puts or self.deletes or self.ranges)


class ActorStorage:
    """One actor's part of a cluster's key-value store."""

    def __init__(self, kv: AsyncKv[bytes], name: str) -> None:
        self.prefix = actor_prefix(name)
        self._kv = kv
        self._head = self.prefix + b"head"
        self._results = (self.prefix + ANSWERS, self.prefix + OUTCOMES)
        self._written = 0  # the revision of the head that this copy wrote
        self._own: ActorMetadata | None = None  # that head, once this copy has started

    async def metadata(self) -> ActorMetadata | None:
        """The actor's head; None if the actor does not exist."""
        entry = await self._kv.get_entry(self._head)
        return None if entry is None else _decode_metadata(entry)

    async def file(self) -> str:
        """The source file of the actor's class; "" if it is not known."""
        return (await self._kv.get(self.prefix + b"file") or b"").decode()

    async def begin_incarnation(
        self, head: ActorMetadata, instead_of: ActorMetadata | None
    ) -> bool:
        """Start an incarnation; returns False if another one has replaced `instead_of`."""
        kv = self._kv
        old = None if instead_of is None else msgspec.msgpack.encode(instead_of)
        txn = kv.txn().when(kv.key(self._head).value == old)
        allow_on_full_disk(txn)  # an actor must start before it can delete
        done = await txn.then(kv.op.put(self._head, msgspec.msgpack.encode(head))).commit()
        self._written = done.revision
        return done.succeeded

    async def fields(self) -> dict[str, bytes]:
        start = self.prefix + b"fields/"
        found = await self._kv.range(prefix=start)
        return {entry.key[len(start) :].decode(): entry.value or b"" for entry in found}

    async def result_pages(self, which: bytes) -> list[tuple[int, ResultPage]]:
        """All pages of ANSWERS, or of OUTCOMES."""
        start = self.prefix + which
        return [
            (int(entry.key[len(start) :]), _decode_page(entry.value or b""))
            async for entry in self._kv.scan(prefix=start)
        ]

    async def maps(self) -> list[str]:
        return [name.decode() async for name in subfolders(self._kv, self.prefix + b"maps/")]

    async def commit(self, batch: WriteBatch, head: ActorMetadata | None = None) -> None:
        """Commit all changes or none. Raises Superseded if a newer copy has started."""
        while not await self._try_commit(batch, head):
            await self.check_not_superseded()

    async def _try_commit(self, batch: WriteBatch, head: ActorMetadata | None) -> bool:
        kv = self._kv
        txn = kv.txn().when(kv.key(self._head).mod_revision == self._written)
        txn.then(*(kv.op.delete_range(prefix=prefix) for prefix in batch.ranges))
        txn.then(*(kv.op.delete(key) for key in batch.deletes))
        txn.then(*(kv.op.put(key, value) for key, value in batch.puts.items()))
        if head is not None:
            txn.then(kv.op.put(self._head, msgspec.msgpack.encode(head)))
        # Some actors replace old answers in each commit, which frees nothing.
        deletes_data = any(not key.startswith(self._results) for key in batch.deletes)
        if head is not None or batch.ranges or deletes_data:
            allow_on_full_disk(txn)
        done = await txn.commit(timeout=COMMIT_S)
        if done.succeeded and head is not None:
            self._written, self._own = done.revision, head
        return done.succeeded

    async def check_not_superseded(self) -> None:
        """Raise Superseded if a newer copy has started; waits for the end of a short upgrade."""
        for _ in range(round(UPGRADE_S / _POLL_S)):
            entry = await self._kv.get_entry(self._head, timeout=COMMIT_S)
            if entry is None:
                break
            if entry.mod_revision == self._written:
                return
            head = _decode_metadata(entry)
            if head == self._own:  # no other process has its epoch, host and pid
                self._written = entry.mod_revision
                return
            if self._own is None or head.before != self._own:
                break
            await asyncio.sleep(_POLL_S)
        raise Superseded(
            "a newer copy of this actor has started, so this one exits and commits nothing more"
        )


COMMIT_S = 30.0  # the timeout of a commit, longer than an election; after it, the actor restarts
UPGRADE_S = 30.0  # how long the old version waits to see whether an upgrade fails
_POLL_S = 0.1


class MapEntries:
    """Reads the entries of an actor's maps, in the thread that runs its methods."""

    def __init__(self, connect: Callable[[], Kv[bytes]], prefix: bytes) -> None:
        """`connect` is called at the first read: many actors have no map."""
        self._connect = connect
        self._prefix = prefix + b"maps/"

    @cached_property
    def _kv(self) -> Kv[bytes]:
        return self._connect()

    def get(self, place: bytes) -> bytes | None:
        return self._kv.get(self._prefix + place)

    def after(self, place: bytes, within: bytes) -> tuple[list[tuple[bytes, bytes]], bool]:
        end = self._prefix + within[:-1] + b"0"  # "0" comes after "/"
        page = self._kv.range(start=self._prefix + place + b"\0", end=end, limit=1000)
        cut = len(self._prefix)
        return [(entry.key[cut:], entry.value or b"") for entry in page], page.more


def list_metadata(kv: Kv[bytes]) -> Mapping[str, ActorMetadata]:
    """All actors of a cluster, by name, up to the last one that exists when this is called."""
    found: dict[str, ActorMetadata] = {}
    start = ROOT.encode()
    last = kv.range(prefix=start, limit=1, descending=True, keys_only=True, counted=False)
    end = last[0].key + b"\0" if last else start
    while start < end and (page := kv.range(start=start, end=end, limit=1)):
        part = page[0].key[len(ROOT) :].partition(b"/")[0]
        own = ROOT.encode() + part
        entry = kv.get_entry(own + b"/head")
        if entry is not None:
            found[unquoted(part.decode())] = _decode_metadata(entry)
        start = own + b"0"
    return found


async def metadata_page(kv: AsyncKv[bytes], start: str, limit: int) -> Mapping[str, ActorMetadata]:
    """As `list_metadata`, for the first actors from the name `start` on; it reads none of their
    state.
    """
    found: dict[str, ActorMetadata] = {}
    async for part in subfolders(kv, ROOT.encode(), actor_prefix(start) if start else b""):
        if entry := await kv.get_entry(ROOT.encode() + part + b"/head"):
            found[unquoted(part.decode())] = _decode_metadata(entry)
        if len(found) >= limit:
            break
    return found


def _decode_metadata(entry: Entry[bytes]) -> ActorMetadata:
    return msgspec.msgpack.decode(entry.value or b"", type=ActorMetadata)
