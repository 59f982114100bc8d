"""Reads histories as other tools write them.

Users load a history into pandas, jq or a spreadsheet, and save a part of it again. The same
operations then arrive as an array, as objects over several lines, or in another encoding; with
empty lines; and with `4.0`, `"4"` or `NaN` where the recorder writes 4 or null.
"""

import codecs
import json
import re
from collections.abc import Iterator
from typing import Any

import msgspec

MAX_EXACT_FLOAT = 2**53  # above it, a float may differ from the integer that it was
HEAD_BYTES = 4096  # the part of a file that shows its format
_SEPARATORS = re.compile(r"[\s,\[\]]*")  # what separates the objects of an array
_end_of = json.JSONDecoder().raw_decode
_decode = msgspec.json.Decoder(dict[str, Any]).decode


def is_from_jepsen(data: bytes) -> bool:
    """Whether a file begins like a history of Jepsen or Maelstrom, as EDN, JSON or a text log."""
    head = data[:HEAD_BYTES]
    is_edn = re.search(rb":type\s+:(invoke|info)\b|\d\s+:invoke\s+:", head)
    is_json = re.search(rb'"type"\s*:\s*":?(invoke|info)"', head) and b'"process"' in head
    return bool(is_edn or is_json) and b'"call"' not in head


def read_objects(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Each object of a file, with the number of its first line, from 1.

    What is no object is returned as well, up to the end of its line or of the file.
    """
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        data = data.decode("utf-16", errors="replace").encode()
    data = data.removeprefix(codecs.BOM_UTF8)
    lines = [(number, line) for number, line in enumerate(data.splitlines(), 1) if line.strip()]
    if not lines or re.fullmatch(rb"\s*\{.*\}\s*", lines[0][1]):
        return iter(lines)
    return _multiline_objects(data.decode(errors="surrogateescape"))


def _multiline_objects(text: str) -> Iterator[tuple[int, bytes]]:
    """The objects of an array, or those that take several lines each."""
    line, at = 1, 0
    while True:
        begin = _SEPARATORS.match(text, at).end()  # type: ignore[union-attr]  # it matches nothing, too
        line += text.count("\n", at, begin)
        if begin == len(text):
            break
        try:
            _, at = _end_of(text, begin)
        except json.JSONDecodeError, RecursionError:
            at = len(text)
        yield line, text[begin:at].encode(errors="surrogateescape")
        line += text.count("\n", begin, at)
    if text.lstrip().startswith("[") and not text.rstrip().endswith("]"):
        yield line, b"[ without its end"


def decode_fields(line: bytes) -> dict[str, Any]:
    """The fields of an object; raises msgspec.DecodeError, UnicodeDecodeError and RecursionError.

    >>> decode_fields(b'{"call": 4, "return": NaN}')
    {'call': 4, 'return': None}
    """
    try:
        return _decode(line)
    except msgspec.DecodeError:
        if b"NaN" not in line:
            raise
        # Python's json writes this where pandas has no value.
        whole = re.sub(rb'("(?:[^"\\]|\\.)*")|\bNaN\b', lambda at: at[1] or b"null", line)
        return _decode(whole)


def normalize(fields: dict[str, Any]) -> None:
    """Give the fields their usual types. Raises ValueError if a time was rounded.

    >>> fields = {"client": "0", "key": 7.0, "out": 4.0, "call": 12.0, "return": None}
    >>> normalize(fields)
    >>> fields
    {'client': 0, 'key': '7', 'out': 4, 'call': 12, 'return': None}
    """
    for name, value in fields.items():
        if type(value) in _WITH_NUMBERS:
            fields[name] = _floats_to_ints(value)
    for name in ("client", "call", "return"):
        value = fields[name]
        if type(value) is str and value.isascii() and value.isdigit():
            fields[name] = int(value)
        elif type(value) is float and abs(value) >= MAX_EXACT_FLOAT:
            raise ValueError(f"{name!r} is {value}, which was rounded; write it as an integer")
    if type(fields["key"]) is int:
        fields["key"] = str(fields["key"])


_WITH_NUMBERS = (float, list, dict)


def _floats_to_ints(value: Any) -> Any:
    """The same value, with integers for whole numbers."""
    if type(value) is float and value.is_integer() and abs(value) < MAX_EXACT_FLOAT:
        return int(value)
    if type(value) is list:
        return [_floats_to_ints(item) for item in value]
    if type(value) is dict:
        return {name: _floats_to_ints(item) for name, item in value.items()}
    return value
