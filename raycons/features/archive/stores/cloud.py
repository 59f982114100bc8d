"""An archive in S3, GCS or Azure, through obstore."""

import asyncio
import contextlib
import math
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError

from raycons.config import KIB
from raycons.errors import ArchiveError
from raycons.features.archive.core.contract import Listed, Unreachable
from raycons.features.archive.credentials import with_secrets
from raycons.features.archive.stores.prefetch import Prefetching
from raycons.features.buckets import Environment
from raycons.features.buckets.errors import cause_of, is_transient
from raycons.features.buckets.stores import open_with

STALL_S = 10.0  # a connection that is silent for this time counts as dead
LOOK_S = 2.0  # after a vain search for other credentials, before the next
RESTARTS = 3  # of a download; with weak ETags, no server lets one resume
SMALL_BYTES = 64 * KIB  # a larger upload is silent while it lasts, and has only obstore's limit

_FAILURES = (BaseError, OSError, ValueError, NotImplementedError)


class Cloud(Prefetching):
    """A `Bucket` at an address with s3, gs or az.

    If the bucket refuses a request, this looks for credentials again: among those that are
    `offered`, which the caller may change at any time, and in the environment and its files.
    """

    def __init__(self, url: str, offered: Environment | None = None) -> None:
        """May block. Raises ArchiveError if there are no credentials, or other settings lack."""
        super().__init__()
        self.url = url
        self._offered = {} if offered is None else offered
        self._refused_at = -math.inf
        failures = []
        for environment in self._environments():
            try:
                self._store, self.server = open_with(url, environment)
                return
            except Exception as error:  # noqa: BLE001  the libraries have no common class for them
                failures.append(self._error("opened", error))
        raise failures[-1]

    async def _get(self, name: str) -> bytes | None:
        return await self._do("read", lambda store: _download(store, name))

    async def put(self, name: str, content: bytes) -> None:
        await self._do("written", lambda store: _upload(store, name, content, "overwrite"))

    async def create(self, name: str, content: bytes) -> bool:

        async def create(store: Any) -> bool:
            with contextlib.suppress(AlreadyExistsError, PreconditionError):
                await _upload(store, name, content, "create")
                return True
            return False

        return await self._do("written", create)

    async def list(self, folder: str = "") -> Sequence[Listed]:

        async def collect(store: Any) -> Sequence[Listed]:
            pages = _unless_stalled(obstore.list(store, folder or None))
            return [Listed(each["path"], each["size"]) async for page in pages for each in page]

        return await self._do("listed", collect)

    async def delete(self, names: Sequence[str]) -> None:

        async def delete(store: Any) -> None:
            try:
                await obstore.delete_async(store, [*names])
            except FileNotFoundError:  # GCS and Azure stop at the first one that is gone
                for name in names:
                    with contextlib.suppress(FileNotFoundError):
                        await obstore.delete_async(store, name)

        if names:
            await self._do("cleaned up", delete)

    async def _do[T](self, what: str, request: Callable[[Any], Awaitable[T]]) -> T:
        try:
            return await request(self._store)
        except _FAILURES as error:
            failure = self._error(what, error)
        if isinstance(failure, Unreachable) or time.monotonic() < self._refused_at + LOOK_S:
            raise failure
        for environment in self._environments():
            try:
                store, server = await asyncio.to_thread(open_with, self.url, environment)
                if server == self.server:  # a run never changes its place
                    answer = await request(store)
                    self._store = store
                    return answer
                if environment is not os.environ:
                    failure = ArchiveError(
                        f"{failure}. These settings point to {self.server}, but the last start "
                        f"used {server}: give Ray's head the same endpoint"
                    )
            except Exception as error:  # noqa: BLE001  as in `__init__`
                if is_transient(error):  # so these credentials may be good
                    raise self._error(what, error) from None
        self._refused_at = time.monotonic()
        raise failure

    def _environments(self) -> Sequence[Environment]:
        """This process's own come first, so that a visitor's keys do not replace a host's role."""
        offered = [with_secrets(self.url, os.environ, self._offered)] if self._offered else []
        return [os.environ, *offered]

    def _error(self, what: str, error: Exception) -> ArchiveError:
        kind = Unreachable if is_transient(error) else ArchiveError
        return kind(f"the archive {self.url} cannot be {what}: {cause_of(error)}")


async def _download(store: Any, name: str) -> bytes | None:
    """An object. A download that breaks off goes on where it was, as long as it makes progress."""
    content, tag, restarts = bytearray(), None, 0
    while True:
        before = len(content)
        rest: Any = {"range": {"offset": before}, "if_match": tag} if before else {}
        try:
            answer = await _answer(obstore.get_async(store, name, options=rest))
            if before and answer.meta["e_tag"] != tag:
                raise PreconditionError("the server has ignored the condition")
            tag, size_bytes = answer.meta["e_tag"], answer.meta["size"]
            async for chunk in _unless_stalled(answer.stream(min_chunk_size=0)):
                content += chunk
            return bytes(content)
        except FileNotFoundError:
            return None  # also for a missing bucket. The callers list, or find their own claim.
        except PreconditionError:
            if not before:
                raise
            if (restarts := restarts + 1) > RESTARTS:
                raise ConnectionError(
                    "its download was interrupted and cannot be resumed"
                ) from None
            content.clear()  # it was replaced meanwhile
        except _FAILURES:
            if len(content) == before or not tag:
                raise
            if len(content) == size_bytes:
                return bytes(content)


async def _upload(store: Any, name: str, content: bytes, mode: Any) -> None:
    writing = obstore.put_async(store, name, content, mode=mode, use_multipart=False)
    await (_answer(writing) if len(content) <= SMALL_BYTES else writing)


async def _answer[T](request: Awaitable[T]) -> T:
    try:
        return await asyncio.wait_for(request, STALL_S)
    except TimeoutError:
        raise TimeoutError(f"its server has not answered for {STALL_S:.0f} s") from None


async def _unless_stalled(stream: Any) -> AsyncIterator[Any]:
    with contextlib.suppress(StopAsyncIteration):
        while True:
            yield await _answer(anext(stream))
