"""Codecs, which convert values to bytes and back.

| name          | values                                                     | canonical |
|---------------|------------------------------------------------------------|-----------|
| `bytes`       | bytes, as they are                                         | yes       |
| `msgpack`     | None, bool, int, float, str, bytes, lists and dicts of all | yes       |
| `json`        | the same as text, but no bytes, NaN or infinity            | yes       |
| `cloudpickle` | nearly any Python object                                   | no        |

`msgpack` and `json` refuse values that they would change, such as a set, which would become a list.
The exception is a tuple, which does become a list, as with Python's own `json`. Programs rely on
it: indexing, unpacking and iteration work with both, and only `==` distinguishes them. An object
of a subclass comes back as the equal one of its base: an IntEnum as an int, for example. So does a
dict, sorted by its keys.

A codec is canonical if equal values have equal bytes. The store compares bytes, so with other
codecs compare-and-swap and value conditions could fail for equal values, and are refused. Compare a
version in a transaction instead. `cloudpickle` also runs code when it decodes: use it only if you
trust everyone who can write to the cluster.

`msgpack` and `json` refuse values with more than 1,024 levels, but read deeper ones, which earlier
releases could store.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Any, Literal, Protocol, overload

import msgspec

from raycons.arguments import check_choice
from raycons.errors import BadArgument, BadValueType, RayconsError
from raycons.runtime.serialization.pickles import PickleTooLong, dumps_with_references, loads
from raycons.runtime.serialization.round_trip import (
    describe_value,
    first_difference,
    first_non_utc_time,
    innermost_failing,
    raises,
)
from raycons.util.nesting import (
    MAX_DEPTH,
    is_deep,
    is_deep_msgpack,
    may_be_deep_json,
    on_large_stack,
)

# Types whose values survive encoding and decoding. In JSON, only finite floats do.
_JSON_TYPES = frozenset({type(None), bool, int, str})
_MSGPACK_TYPES = _JSON_TYPES | {float, bytes}


class ValueCodec[V](Protocol):
    """Converts values to and from bytes."""

    @property
    def name(self) -> str:
        """The codec's name in messages."""

    @property
    def canonical(self) -> bool:
        """Whether equal values always have equal bytes."""

    def encode(self, value: V) -> bytes:
        """Encode a value. Raises BadValueType if the codec cannot encode it."""

    def decode(self, data: bytes) -> V:
        """Decode a value. Raises BadArgument if the codec did not write these bytes."""


class BytesCodec:
    """The codec for values that are bytes already."""

    name = "bytes"
    canonical = True

    def encode(self, value: bytes) -> bytes:
        """The same bytes. A bytearray or memoryview is copied, so that the caller can change it."""
        if type(value) is bytes:
            return value
        if isinstance(value, bytes | bytearray | memoryview):
            return bytes(value)
        raise BadValueType(
            f"a value must be bytes, not {type(value).__name__}: encode it, or pass "
            'codec="msgpack", "json" or "cloudpickle" when you create the handle'
        )

    def decode(self, data: bytes) -> bytes:
        """The same bytes."""
        return data


class FunctionCodec[V]:
    """A codec made of two functions."""

    # Makes the same codec in another process, where msgspec's encoders cannot be sent.
    remade: tuple[Callable[..., ValueCodec[Any]], tuple[Any, ...]]

    def __init__(
        self,
        name: str,
        encode: Callable[[Any], bytes],
        decode: Callable[[bytes], V],
        canonical: bool,
    ) -> None:
        self.name = name
        self.canonical = canonical
        self._encode = encode
        self._decode = decode

    def __reduce__(self) -> tuple[Any, ...]:
        return self.remade

    def encode(self, value: V, most_bytes: float = math.inf) -> bytes:
        """See ValueCodec; a codec may stop after `most_bytes`, which nobody can use."""
        try:
            return self._encode(value)
        except Exception as error:  # a user's encoder may raise anything
            raise self._encode_error(value, error) from error

    def decode(self, data: bytes) -> V:
        try:
            try:
                return self._decode(data)
            except RecursionError:
                return on_large_stack(self._decode, data)
        except RayconsError:
            raise
        except Exception as error:  # a user's decoder may raise anything
            raise BadArgument(
                f"a stored value of {len(data)} bytes is not {self.name}: {error};"
                " read it with the codec that wrote it"
            ) from error

    def _encode_error(self, value: object, error: Exception) -> BadValueType:
        """The error for a value that the encoder refused, with the part that caused it."""
        if isinstance(error, RecursionError) or isinstance(error.__cause__, RecursionError):
            return BadValueType(
                f"codec {self.name!r} cannot encode the value: it is nested too deeply, or contains"
                " itself"
            )
        place, part = innermost_failing(value, partial(raises, self._encode))
        reason = str(error).partition(" when `order`")[0]  # a setting that users cannot change
        return BadValueType(
            f"codec {self.name!r} cannot encode {place}, {describe_value(part)}: {reason}"
        )


class PickleCodec(FunctionCodec[Any]):
    """The codec for nearly every object, which stops as soon as the value is too large."""

    def encode(self, value: Any, most_bytes: float = math.inf) -> bytes:
        try:
            return dumps_with_references(value, most_bytes)
        except PickleTooLong:
            raise _too_large_error(f"more than {most_bytes}", self.name, most_bytes) from None
        except Exception as error:  # a value's own methods may raise anything
            raise self._encode_error(value, error) from error


class LosslessCodec[V](FunctionCodec[V]):
    """A canonical codec that refuses a value that it would change.

    Args:
        name: its name in messages.
        encode: from a value to bytes.
        decode: from bytes to a value.
        kept: the types that always survive unchanged; none if `decode` converts them.
    """

    def __init__(
        self,
        name: str,
        encode: Callable[[Any], bytes],
        decode: Callable[[bytes], V],
        kept: frozenset[type],
    ) -> None:
        super().__init__(name, encode, decode, canonical=True)
        self._kept = kept

    def encode(self, value: Any, most_bytes: float = math.inf) -> bytes:
        try:
            data = self._encode(value)
        except Exception as error:  # a user's encoder may raise anything
            raise self._encode_error(value, error) from error
        if len(data) > most_bytes:
            return data
        # Checking the types is usually enough, and takes less than half the time of decoding.
        kept = self._kept
        if type(value) is dict and kept:
            for part in value.values():
                # `part - part` is 0 for a finite float. For NaN and infinity it is NaN, so true.
                if type(part) not in kept and (type(part) is not float or part - part):
                    break
            else:
                return data
        elif type(value) in kept:
            return data
        self._check(value, data)
        return data

    def _check(self, value: V, data: bytes) -> None:
        """Raise BadValueType unless `data` decodes to `value`."""
        try:
            back = self._decode(data)
            if len(data) > MAX_DEPTH and self._is_too_deep(data, back):
                raise RecursionError
            change = None if back == value else first_difference(value, back)
        except RecursionError as error:
            raise self._encode_error(value, error) from None
        except Exception as error:  # a type's own __eq__ may raise anything
            raise BadValueType(
                f"codec {self.name!r} could not read {describe_value(value)} back: {error}"
            ) from error
        if change:
            raise BadValueType(
                f"codec {self.name!r} would change {change}; convert it first, or choose another "
                'codec: "msgpack" keeps bytes and all floats, "cloudpickle" nearly every object'
            )

    def _is_too_deep(self, data: bytes, back: V) -> bool:
        # If the codec has a type, `back` is not made of plain lists and dicts.
        return may_be_deep_json(data) and is_deep(back if self._kept else msgspec.json.decode(data))


class MessagePackCodec[V](LosslessCodec[V]):
    """The codec for MessagePack, whose times have no zone: they all come back in UTC."""

    _TIMES = (b"\xd6\xff", b"\xd7\xff", b"\xc7\x0c\xff")  # how they begin

    def _is_too_deep(self, data: bytes, back: V) -> bool:
        return is_deep_msgpack(data)

    def _check(self, value: V, data: bytes) -> None:
        super()._check(value, data)
        # A time is equal to the same moment in another zone, so the comparison accepts it.
        if any(mark in data for mark in self._TIMES) and (place := first_non_utc_time(value)):
            raise BadValueType(
                f"codec {self.name!r} would change {place}: a time comes back in UTC, with a "
                "different hour and possibly a different day; store value.astimezone(datetime.UTC)"
            )


def plain() -> ValueCodec[bytes]:
    """The codec for values that are bytes."""
    return BytesCodec()


@overload
def msgpack() -> ValueCodec[Any]: ...
@overload
def msgpack[V](type: type[V]) -> ValueCodec[V]: ...
def msgpack(type: Any = Any) -> ValueCodec[Any]:
    """The codec for MessagePack; with a `type`, it decodes to this type and checks it.

    >>> msgpack().decode(msgpack().encode({"b": 2, "a": [1, None]}))
    {'a': [1, None], 'b': 2}
    """
    # Sort the keys, because equal dicts can have different insertion orders.
    encoder = msgspec.msgpack.Encoder(order="deterministic")
    decoder: msgspec.msgpack.Decoder[Any] = msgspec.msgpack.Decoder(type)
    kept = _MSGPACK_TYPES if type is Any else frozenset()
    codec = MessagePackCodec("msgpack", encoder.encode, decoder.decode, kept)
    codec.remade = msgpack, (type,)
    return codec


@overload
def json() -> ValueCodec[Any]: ...
@overload
def json[V](type: type[V]) -> ValueCodec[V]: ...
def json(type: Any = Any) -> ValueCodec[Any]:
    """The codec for JSON; with a `type`, it decodes to this type and checks it."""
    encoder = msgspec.json.Encoder(order="deterministic")
    decoder: msgspec.json.Decoder[Any] = msgspec.json.Decoder(type)
    kept = _JSON_TYPES if type is Any else frozenset()
    codec = LosslessCodec("json", encoder.encode, decoder.decode, kept)
    codec.remade = json, (type,)
    return codec


def pickled() -> ValueCodec[Any]:
    """The codec for cloudpickle, which also accepts functions and classes, and is not canonical."""
    codec = PickleCodec("cloudpickle", dumps_with_references, loads, canonical=False)
    codec.remade = pickled, ()
    return codec


def encode_within[V](codec: ValueCodec[V], value: V, most_bytes: int) -> bytes:
    """The value's bytes; raises BadArgument if they are more than `most_bytes`."""
    data = (
        codec.encode(value, most_bytes) if isinstance(codec, FunctionCodec) else codec.encode(value)
    )
    if len(data) > most_bytes:
        raise _too_large_error(f"{len(data)}", codec.name, most_bytes)
    return data


def _too_large_error(size_bytes: str, codec: str, most_bytes: float) -> BadArgument:
    return BadArgument(
        f"the value has {size_bytes} bytes as {codec}; at most {most_bytes} are allowed;"
        " split it over several keys, or store a reference to it"
    )


@overload
def codec_named(codec: Literal["bytes"]) -> ValueCodec[bytes]: ...
@overload
def codec_named(codec: str) -> ValueCodec[Any]: ...
@overload
def codec_named[V](codec: ValueCodec[V]) -> ValueCodec[V]: ...
def codec_named(codec: str | ValueCodec[Any]) -> ValueCodec[Any]:
    """The codec with this name; returns a codec object as it is."""
    if not isinstance(codec, str):
        return codec
    makers: dict[str, Callable[[], ValueCodec[Any]]] = {
        "bytes": plain,
        "msgpack": msgpack,
        "json": json,
        "cloudpickle": pickled,
    }
    check_choice("codec", codec, makers)
    return makers[codec]()
