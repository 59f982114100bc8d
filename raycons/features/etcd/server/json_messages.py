"""Messages as the JSON of etcd's gateway, and back."""

import base64
import json
import re
from typing import Any

from google.protobuf import json_format
from google.protobuf.descriptor import FieldDescriptor

from raycons.features.etcd.server.contract import Code, Status, StatusError
from raycons.util.nesting import decode_json

# Commas, brackets and quotes in one request. Each costs microseconds in which nobody else is
# served; a transaction with the 3 times 128 parts that etcd allows has less than half of this.
MARKS = 30_000

_MARK = re.compile(rb'[{}"\\]')
_BLANKS = re.compile(rb"[ \t\r\n]*")
_URL_SAFE = str.maketrans("-_", "+/")
_DECODER = json.JSONDecoder()


class BadJson(Exception):
    """A request is not JSON, or not that of its message."""


def dumps(value: object) -> bytes:
    """JSON without blanks."""
    return json.dumps(value, separators=(",", ":")).encode()


def to_json(message_class: Any, encoded: bytes) -> bytes:
    """An encoded message as JSON."""
    message = message_class.FromString(encoded)
    return dumps(json_format.MessageToDict(message, preserving_proto_field_name=True))


def from_json(message_class: Any, text: bytes | bytearray) -> bytes:
    """The first value of a text as an encoded message. No value is the empty message."""
    _check_marks(sum(text.count(mark) for mark in b',[{"'))
    message = message_class()
    try:
        value = decode_json(_first_value, text)
        if value is not None:
            _check(message.DESCRIPTOR, value)
            json_format.ParseDict(value, message, ignore_unknown_fields=True)
    except (ValueError, TypeError, OverflowError, RecursionError, json_format.Error) as error:
        raise BadJson(str(error)[:300]) from error
    return bytes(message.SerializeToString())


def _first_value(text: bytes | bytearray) -> Any:
    stripped = text.decode().lstrip(" \t\r\n")
    return _DECODER.raw_decode(stripped)[0] if stripped else None


def _check_marks(count: int) -> None:
    if count > MARKS:
        text = f"the JSON has more than {MARKS} commas, brackets and quotes; send smaller requests"
        raise StatusError(Status(Code.RESOURCE_EXHAUSTED, text))


def _check(descriptor: Any, value: object) -> None:
    """Refuse what `json_format` would drop in silence: bad base64 and unknown names in enums.

    A mistyped key would else become another key, and a mistyped comparison another comparison.
    """
    if not isinstance(value, dict):
        raise BadJson(f"expected an object for {descriptor.name}, not {type(value).__name__}")
    for field in descriptor.fields:
        for name in {field.name, field.json_name} & value.keys():
            for item in value[name] if isinstance(value[name], list) else [value[name]]:
                if item is not None:
                    _check_field(field, item)


def _check_field(field: Any, item: Any) -> None:
    if field.type == FieldDescriptor.TYPE_MESSAGE:
        _check(field.message_type, item)
    elif field.type == FieldDescriptor.TYPE_BYTES:
        try:  # `base64` of the shell breaks lines, and Go skips the breaks
            text = item.replace("\n", "").replace("\r", "").translate(_URL_SAFE)
            padding = "" if text.endswith("=") else "=" * (-len(text) % 4)
            base64.b64decode(text + padding, validate=True)
        except ValueError, AttributeError:
            raise BadJson(f"illegal base64 data in {field.name}") from None
    elif field.type == FieldDescriptor.TYPE_ENUM and type(item) is not int:
        if not isinstance(item, str) or item not in field.enum_type.values_by_name:
            raise BadJson(f"unknown value {json.dumps(item)[:100]} for enum {field.name}")


class JsonStreamSplitter:
    """Finds the ends of objects that follow each other, and looks at each byte once."""

    def __init__(self) -> None:
        self._position = self._depth = self._marks = 0
        self._in_string = False

    def take(self, buffer: bytearray) -> bytearray | None:
        """Remove the first object from a buffer that only grows otherwise, if it is complete.

        >>> JsonStreamSplitter().take(bytearray(b' {"a": "}"}{"b"'))
        bytearray(b'{"a": "}"}')
        """
        if not self._position:
            blanks = _BLANKS.match(buffer)
            assert blanks is not None
            del buffer[: blanks.end()]
            if buffer and not buffer.startswith(b"{"):
                found = chr(buffer[0])
                raise BadJson(f"invalid character {found!r} looking for beginning of value")
        while match := _MARK.search(buffer, self._position):
            mark, self._position = match[0], match.end()
            self._marks += 1
            _check_marks(self._marks)
            if mark == b"\\":
                self._position += 1
            elif mark == b'"':
                self._in_string = not self._in_string
            elif not self._in_string:
                self._depth += 1 if mark == b"{" else -1
                if not self._depth:
                    text = buffer[: self._position]
                    del buffer[: self._position]
                    self._position = self._marks = 0
                    return text
        self._position = max(self._position, len(buffer))
        return None
