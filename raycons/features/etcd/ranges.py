"""Turns a request for a range into a query, and the result into the response."""

from collections.abc import Callable
from operator import attrgetter
from typing import Any

from raycons.features.etcd import statuses
from raycons.features.etcd.schema import Message
from raycons.features.etcd.server.contract import StatusError
from raycons.runtime.state_machines.kv.etcd.messages import (
    HIDDEN,
    EtcdKeyValue,
    EtcdRange,
    EtcdRangeResult,
)
from raycons.runtime.state_machines.kv.mvcc.history_details import Span

_DESCEND = 2
_BY_VALUE = 4


def key_range_of(request: Message) -> Span:
    """The keys that a request is about; raises StatusError."""
    key, end = request.key, request.range_end
    if not key:
        raise StatusError(statuses.EMPTY_KEY)
    return key, range_end_of(end)


def range_end_of(range_end: bytes) -> bytes | None:
    r"""The end of a `Range`.

    >>> range_end_of(b""), range_end_of(b"\0"), range_end_of(b"b")
    (None, b'', b'b')
    """
    return b"" if range_end == b"\0" else range_end or None


def query_for(request: Message) -> EtcdRange:
    """What to read; all keys if the gateway has to filter or sort them. Raises StatusError."""
    key, end = key_range_of(request)
    order, target = request.sort_order, request.sort_target
    if not (0 <= order <= _DESCEND and 0 <= target <= _BY_VALUE):
        raise StatusError(statuses.INVALID_SORT)
    revision, limit = max(0, request.revision), max(0, request.limit)
    if target or _is_filtered(request):
        keys_only = request.keys_only and target != _BY_VALUE
        return EtcdRange(key, end, 0, revision, keys_only, request.count_only)
    return EtcdRange(
        key, end, limit, revision, request.keys_only, request.count_only, order == _DESCEND
    )


def fill_range(response: Message, request: Message, found: EtcdRangeResult) -> None:
    """Set the fields of a response, except its header, from the result of `query_for`."""
    pairs, more = found.pairs, found.more
    if request.sort_target or _is_filtered(request):
        pairs = tuple(_filter_and_sort(request, pairs))
        more = 0 < request.limit < len(pairs)
        if more:
            pairs = pairs[: request.limit]
    add, keys_only = response.kvs.add, request.keys_only
    for pair in pairs:
        fill_pair(add(), pair, keys_only)
    response.more, response.count = more, found.count


def fill_pair(message: Message, pair: EtcdKeyValue, keys_only: bool = False) -> None:
    """Set the fields of a `KeyValue`. Every `HIDDEN` pair takes this way to a client."""
    message.key = pair.key
    message.create_revision = pair.create_revision
    message.mod_revision = pair.mod_revision
    message.version = pair.version
    if not keys_only:
        message.value = _visible_value(pair)
    if pair.lease:
        message.lease = pair.lease


def _visible_value(pair: EtcdKeyValue) -> bytes:
    return b"" if pair.key.startswith(HIDDEN) else pair.value or b""


_SORTED_BY: tuple[Callable[[EtcdKeyValue], Any], ...] = (  # by sort target
    *map(attrgetter, ("key", "version", "create_revision", "mod_revision")),
    _visible_value,
)


def _is_filtered(request: Message) -> bool:
    return bool(
        request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )


def _filter_and_sort(request: Message, pairs: tuple[EtcdKeyValue, ...]) -> list[EtcdKeyValue]:
    mod = request.min_mod_revision, request.max_mod_revision or 2**63
    create = request.min_create_revision, request.max_create_revision or 2**63
    within = [
        pair
        for pair in pairs
        if mod[0] <= pair.mod_revision <= mod[1] and create[0] <= pair.create_revision <= create[1]
    ]
    by = _SORTED_BY[request.sort_target]
    return sorted(within, key=by, reverse=request.sort_order == _DESCEND)
