"""Puts and reads of one key without any option, which are most of the load.

They get neither a task nor a future, and their few fields are read and written by hand. That takes
half of the time. Every other request, also the same one in another encoding, takes the usual way.
"""

from collections.abc import Callable
from typing import Any

from raycons.features.etcd import statuses
from raycons.features.etcd.server.contract import Call
from raycons.runtime.state_machines.kv.commands import Failed, Put
from raycons.runtime.state_machines.kv.etcd.messages import EtcdKeyValue, EtcdRangeResult

_FIRST, _SECOND = 0x0A, 0x12  # the tags of the fields 1 and 2, with bytes
_ONE_BYTE = [bytes([number]) for number in range(0x80)]


def varint(number: int) -> bytes:
    r"""A number that is not negative, as protobuf writes it.

    >>> varint(1), varint(300)
    (b'\x01', b'\xac\x02')
    """
    if number < 0x80:
        return _ONE_BYTE[number]
    if number < 0x4000:
        return (number << 8 & 0x7F00 | 0x8000 | number >> 7).to_bytes(2)
    if number < 0x200000:
        return (number << 16 & 0x7F0000 | number << 1 & 0x7F00 | 0x808000 | number >> 14).to_bytes(
            3
        )
    return (number << 8 & 0x7F00 | number >> 7 & 0x7F | 0x8080).to_bytes(2) + varint(number >> 14)


def parse_simple_key(request: bytes) -> bytes | None:
    """The key of a request that has nothing else, and a short key."""
    if 2 < len(request) < 0x82 and request[0] == _FIRST and request[1] == len(request) - 2:
        return request[2:]
    return None


def parse_simple_put(request: bytes) -> Put | None:
    """The put of a request that has only a short key and a value of less than 16 KiB."""
    size = len(request)
    if size < 6 or request[0] != _FIRST or not 0 < request[1] < 0x80:
        return None
    end = 2 + request[1]
    if size < end + 3 or request[end] != _SECOND:
        return None
    length, begin = request[end + 1], end + 2
    if length >= 0x80:
        if request[begin] >= 0x80:
            return None
        length, begin = length & 0x7F | request[begin] << 7, begin + 1
    return Put(request[2:end], request[begin:]) if begin + length == size else None


def encode_range_response(pair: EtcdKeyValue) -> bytes:
    """A `RangeResponse` with one pair, without its header."""
    key, value = pair.key, pair.value
    fields = b"\x0a%b%b\x10%b\x18%b\x20%b" % (
        varint(len(key)),
        key,
        varint(pair.create_revision),
        varint(pair.mod_revision),
        varint(pair.version),
    )
    if value:
        fields += b"\x2a%b%b" % (varint(len(value)), value)
    if pair.lease:
        fields += b"\x30" + varint(pair.lease % 2**64)
    return b"\x12%b%b\x20\x01" % (varint(len(fields)), fields)


class PutResponder:
    """Answers a put; a `ResultReceiver`."""

    __slots__ = ("_call", "_header")

    def __init__(self, call: Call, header: Callable[[int], bytes]) -> None:
        self._call = call
        self._header = header

    def done(self) -> bool:
        return False

    def set_result(self, result: Any) -> None:
        if type(result) is Failed:
            self._call.end(statuses.status_of_failure(result))
        else:
            self._call.reply(self._header(result.revision))

    def set_exception(self, error: BaseException) -> None:
        self._call.end(statuses.status_of_error(error))


class RangeResponder(PutResponder):
    """Answers a read."""

    __slots__ = ()

    def set_result(self, result: EtcdRangeResult | Failed) -> None:
        if isinstance(result, Failed):
            self._call.end(statuses.status_of_failure(result))
        elif result.pairs:
            self._call.reply(self._header(result.revision) + encode_range_response(result.pairs[0]))
        else:
            self._call.reply(self._header(result.revision))
