"""The databases that the resolver does not reach, as the resolver notes and programs follow them.

A program's own connections outlive a change of the password. Without these notes, it would not
notice that nobody can finish its transactions.
"""

import asyncio
import contextlib
import logging
from collections.abc import Container, Mapping
from urllib.parse import quote, unquote

from raycons.errors import RayconsError
from raycons.features.kv.handle import AsyncKv
from raycons.features.transactions.records import UNREACHED
from raycons.util.tasks import first_completed

log = logging.getLogger(__name__)

TTL_S = 1.0  # a shorter failure is not noted: the database has only ended a connection
EVENT = "event=resolver-cannot-reach address=%s error=%s"


class UnreachableDatabases:
    """One process's copy of the notes."""

    def __init__(self, kv: AsyncKv[bytes]) -> None:
        self.reasons: dict[str, str] = {}  # by address
        self._kv = kv
        self._since: dict[str, float] = {}  # by address: when the resolver's failures began
        self._following: asyncio.Task[None] | None = None

    async def read(self) -> int:
        """Read the notes; returns the store's revision."""
        found = await self._kv.range(prefix=UNREACHED)
        self.reasons = {_address(each.key): (each.value or b"").decode() for each in found}
        return found.revision

    async def store(self, reasons: Mapping[str, str], now: float) -> None:
        """Store that the resolver reaches all databases but these. Only the resolver calls it."""
        self._since = {address: self._since.get(address, now) for address in reasons}
        for address, reason in reasons.items():
            if address not in self.reasons and now - self._since[address] >= TTL_S:
                log.warning(EVENT, address, reason)
                await self._kv.put(_key(address), reason.encode(errors="backslashreplace"))
                self.reasons[address] = reason
        for address in self.reasons.keys() - reasons.keys():
            await self._kv.delete(_key(address))
            del self.reasons[address]

    @property
    def is_watching(self) -> bool:
        """Whether `reasons` changes with the notes."""
        return self._following is not None and not self._following.done()

    async def start_watching(self, used: Container[str], until: asyncio.Event) -> None:
        """Keep `reasons` current in the background, and log new notes about the `used` ones."""
        self.stop()
        self._following = asyncio.create_task(self._keep_watching(await self.read(), used, until))

    def stop(self) -> None:
        following, self._following = self._following, None
        if following is not None:
            following.cancel()

    async def _keep_watching(self, after: int, used: Container[str], until: asyncio.Event) -> None:
        await first_completed(self._watch(after, used), until.wait())

    async def _watch(self, after: int, used: Container[str]) -> None:
        with contextlib.suppress(RayconsError):  # the next transaction begins again
            async for change in self._kv.watch(UNREACHED, after=after):
                address = _address(change.key)
                if change.value is None:
                    self.reasons.pop(address, None)
                    continue
                reason = self.reasons[address] = change.value.decode()
                if address in used:
                    log.warning(EVENT, address, reason)


def unreachable_warning(address: str, reason: str) -> str:
    """What a user has to know about a database that the resolver does not reach."""
    return (
        f"the resolver cannot reach {address}, so a program that dies during a commit leaves its "
        f"locks there: {reason}. If the password has changed, run a transaction over a new "
        "connection; for one that expires, use raycons.WithPassword"
    )


def _key(address: str) -> bytes:
    return UNREACHED + quote(address, safe="").encode()


def _address(key: bytes) -> str:
    return unquote(key.removeprefix(UNREACHED).decode())
