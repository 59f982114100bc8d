"""Changes on their way to watches. Each is encoded once, however many watches get it."""

import asyncio
from collections.abc import Iterable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from raycons.errors import NotApplied
from raycons.features.etcd import statuses
from raycons.features.etcd.ranges import fill_pair
from raycons.features.etcd.schema import message_class
from raycons.features.etcd.server.contract import StatusError
from raycons.features.etcd.store import RETRY_S, EtcdStore
from raycons.runtime.state_machines.kv.etcd.messages import EtcdEvent, EtcdKeyValue, EtcdRange

# A response has several revisions up to this size. A revision that is larger comes whole, or in
# fragments if the watch allows them. Clients commonly accept 4 MiB.
RESPONSE_BYTES = 1024 * 1024
FRAGMENT_BYTES = 2 * 1024 * 1024  # as in etcd
_EVENT_BYTES = 400  # the memory of a notice, without its keys and values
READ_BATCH = 128  # previous values

_WatchResponse = message_class("WatchResponse")
_DELETE = 1
_FRAGMENT = _WatchResponse(fragment=True).SerializeToString()


class WatchOptions(NamedTuple):
    """Which changes a watch wants, and how."""

    puts: bool = True
    deletions: bool = True
    previous: bool = False
    fragments: bool = False


class WatchEvent:
    """One change, with the pair that it replaced once that is needed."""

    __slots__ = ("_encoded", "event", "lacks_previous", "previous", "revision")

    def __init__(self, event: EtcdEvent) -> None:
        self.event = event
        self.revision = event.revision
        self.previous: EtcdKeyValue | None = None
        self.lacks_previous = event.version != 1
        self._encoded = [b"", b""]  # without the previous pair, and with it

    @property
    def size_bytes(self) -> int:
        """About the most memory that it takes, with its encodings."""
        before = b"" if self.previous is None else self.previous.value or b""
        own_bytes = len(self.event.key) + len(self.event.value or b"")
        return _EVENT_BYTES + 3 * own_bytes + 2 * len(before)

    @property
    def pair(self) -> EtcdKeyValue:
        """The key after the change; after a deletion, it has only its revision."""
        it = self.event
        return EtcdKeyValue(it.key, it.value, it.create_revision, it.revision, it.version, it.lease)

    def encoded(self, with_previous: bool) -> bytes:
        """A response with nothing but this event; several can be joined."""
        if not self._encoded[with_previous]:
            response = _WatchResponse()
            event = response.events.add()
            fill_pair(event.kv, self.pair)
            if not self.event.version:
                event.type = _DELETE
            if with_previous and self.previous is not None:
                fill_pair(event.prev_kv, self.previous)
            self._encoded[with_previous] = response.SerializeToString()
        return self._encoded[with_previous]


def watch_events(events: Iterable[EtcdEvent]) -> list[WatchEvent]:
    """Notices for all changes of a range of keys, in their order."""
    notices = [*map(WatchEvent, events)]
    last: dict[bytes, WatchEvent] = {}
    for notice in notices:
        before = last.get(notice.event.key)
        if before is not None and notice.lacks_previous:
            notice.previous, notice.lacks_previous = before.pair, False
        last[notice.event.key] = notice
    return notices


async def read_previous(store: EtcdStore, notices: Sequence[WatchEvent]) -> None:
    """Find what these changes replaced. As in etcd, it stays unknown if it is compacted."""
    for first in range(0, len(notices), READ_BATCH):
        together = notices[first : first + READ_BATCH]
        await asyncio.gather(*(_read_previous(store, notice) for notice in together))


async def _read_previous(store: EtcdStore, notice: WatchEvent) -> None:
    while notice.lacks_previous:
        try:
            found = await store.read_range(
                EtcdRange(notice.event.key, revision=notice.revision - 1)
            )
        except StatusError as error:
            if error.status != statuses.COMPACTED:
                raise
        except NotApplied:
            if store.client.closed:
                raise
            await asyncio.sleep(RETRY_S)
            continue
        else:
            notice.previous = found.pairs[0] if found.pairs else None
        notice.lacks_previous = False


class WatchResponseBody(NamedTuple):
    """A response without its header and its watch's id."""

    revision: int  # of its last event
    events: bytes
    ends_revision: bool = True  # False: a fragment, which others follow


def response_bodies(notices: Iterable[WatchEvent], style: WatchOptions) -> list[WatchResponseBody]:
    """The responses for a watch."""
    wanted = (each for each in notices if (style.puts if each.event.version else style.deletions))
    made: list[WatchResponseBody] = []
    gathered: list[bytes] = []
    size_bytes = last = 0
    for revision, together in groupby(wanted, key=attrgetter("revision")):
        events = [notice.encoded(style.previous) for notice in together]
        own_bytes = sum(map(len, events))
        if gathered and size_bytes + own_bytes > RESPONSE_BYTES:
            made.append(WatchResponseBody(last, b"".join(gathered)))
            gathered, size_bytes = [], 0
        if style.fragments and own_bytes > FRAGMENT_BYTES:
            made += _fragments(revision, events)
        else:
            gathered += events
            size_bytes, last = size_bytes + own_bytes, revision
    return [*made, WatchResponseBody(last, b"".join(gathered))] if gathered else made


def _fragments(revision: int, events: list[bytes]) -> list[WatchResponseBody]:
    parts: list[list[bytes]] = [[]]
    size_bytes = 0
    for event in events:
        if parts[-1] and size_bytes + len(event) > FRAGMENT_BYTES:
            parts.append([])
            size_bytes = 0
        parts[-1].append(event)
        size_bytes += len(event)
    *others, last = parts
    fragments = [
        WatchResponseBody(revision, b"".join((_FRAGMENT, *part)), False) for part in others
    ]
    return [*fragments, WatchResponseBody(revision, b"".join(last))]
