"""What the archive's decisions need of the world: a bucket, a cluster, and time.

`claims`, `chain`, `reader`, `writer` and `takeover` are coroutines that await only these. So the
archiver runs them on asyncio, and the simulator runs the same code in virtual time.
"""

from collections.abc import Coroutine, Sequence
from typing import Any, NamedTuple, Protocol

from raycons.consensus.quorum import Index
from raycons.errors import ArchiveError
from raycons.runtime.member.protocol import BackupChunk, LogTail


class Listed(NamedTuple):
    """An object in a bucket."""

    name: str
    size_bytes: int


class Unreachable(ArchiveError):
    """The bucket was busy, or did not answer: the same request may succeed later."""


class Full(ArchiveError):
    """The volume or the quota has no room for another object."""


class Bucket(Protocol):
    """The objects at one address, in a cloud's bucket or in a folder.

    An object appears whole or not at all, and is durable and visible to everybody once its write
    has returned. Each method raises ArchiveError unless it is sure of its answer; a write may then
    still take effect, at any later time.
    """

    @property
    def url(self) -> str:
        """The address."""

    @property
    def server(self) -> str:
        """The endpoint or the account, which the address lacks; "" for a folder."""

    async def get(self, name: str) -> bytes | None:
        """The content of an object; None if it certainly does not exist."""

    async def put(self, name: str, content: bytes) -> None:
        """Create or replace an object."""

    async def create(self, name: str, content: bytes) -> bool:
        """Create an object if there is none of this name; returns whether it did."""

    async def list(self, folder: str = "") -> Sequence[Listed]:
        """The objects below `folder`, at least those that exist during the whole call."""

    async def delete(self, names: Sequence[str]) -> None:
        """Delete objects, also if some are gone."""

    def prefetch(self, objects: Sequence[Listed]) -> None:
        """A hint: these objects are read next, in this order."""


class Source(Protocol):
    """The members of the cluster that is archived. Each method may raise RayconsError."""

    @property
    def store_format(self) -> int:
        """The format of the records in a copy."""

    @property
    def wanted(self) -> Index:
        """The highest index for which a caller of `sync` has waited."""

    async def tail(self, after: Index, max_bytes: int) -> LogTail:
        """The committed entries after an index; see `ReadLog`."""

    async def piece(self, copy: int, number: int) -> BackupChunk:
        """A piece of a copy of the whole state, with history and sessions; see `GetStatus`."""

    async def wait(self, seconds: float, beyond: Index) -> None:
        """Return after this time, or once `wanted` is above `beyond`."""

    def progressed(self) -> None:
        """The writer has news for the members: more is archived, or something is wrong."""


class Runtime(Protocol):
    """Time, chance and concurrency."""

    def now(self) -> float:
        """Seconds on a clock that only this process uses."""

    def date(self) -> float:
        """Seconds since 1970, only for people: no decision depends on it."""

    def random(self) -> int:
        """A random number above 0, of 62 bits."""

    async def sleep(self, seconds: float) -> None:
        """Let time pass."""

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Run a coroutine beside the caller."""
