"""Values that the codec of a handle cannot read, because another program wrote them.

Reading one raises an error that names its key. A handle with `strict=False` returns it as an
`Unreadable` instead, so that one such value does not end a program that follows many keys.
"""

from typing import Any

import msgspec

from raycons.errors import BadArgument
from raycons.runtime.serialization.codecs import ValueCodec, codec_named
from raycons.runtime.serialization.pickles import loads
from raycons.util.formatting import brief


class Unreadable(msgspec.Struct, frozen=True):
    """A stored value that the codec cannot decode. Putting it writes back the same bytes."""

    data: bytes
    reason: str

    def __repr__(self) -> str:
        return f"<Unreadable {brief(self.data)}: {self.reason}>"


class TolerantCodec:
    """A codec that returns an `Unreadable` for what another codec cannot read."""

    def __init__(self, codec: str | ValueCodec[Any]) -> None:
        self._codec: ValueCodec[Any] = codec_named(codec)
        self.name = self._codec.name
        self.canonical = self._codec.canonical

    def encode(self, value: Any) -> bytes:
        return value.data if type(value) is Unreadable else self._codec.encode(value)

    def decode(self, data: bytes) -> Any:
        try:
            return self._codec.decode(data)
        except Exception as error:  # noqa: BLE001 - a user's codec may raise anything
            return Unreadable(data, str(error))


def decode_or_unreadable(pickled: bytes) -> Any:
    """The value, or an `Unreadable` that says why this program cannot read it."""
    try:
        return loads(pickled)
    except Exception as error:  # noqa: BLE001  a module is missing, or a user's class raises
        return Unreadable(pickled, str(error))


def decode_value(codec: ValueCodec[Any], key: bytes, data: bytes) -> Any:
    """The value of `key`; an error names the key."""
    try:
        return codec.decode(data)
    except Exception as error:  # a user's codec may raise anything
        name = brief(key.decode("utf-8", "backslashreplace"))
        if type(error) is BadArgument:
            raise BadArgument(f"the value of {name} cannot be read: {error}") from error
        error.add_note(f"while decoding the value of {name}")
        raise
