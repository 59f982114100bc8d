"""Turns a JSON array into JSON Lines, and holds only about one element or chunk at a time."""

import json
import re
from collections.abc import Iterable, Iterator

from raycons.features.jobs.input_files.tables import text
from raycons.features.jobs.input_files.tables.text import Malformed

_DECODER = json.JSONDecoder()
_SPACE = re.compile(r"[ \t\r\n]*")
_AFTER_ELEMENT = re.compile(r"[ \t\r\n]*([,\]])")


def as_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    r"""Yield the elements of an array, whose `[` is in the first chunk. Raises Malformed.

    >>> list(as_lines([b'[{"a":\n1}, {"a"', b': "]"}]']))
    [b'{"a": 1}\n', b'{"a": "]"}\n']
    """
    rest, rows, is_closed = "", 0, False
    for number, chunk in enumerate(chunks):
        # Latin-1 keeps every byte, so invalid UTF-8 fails only its own row, later.
        rest += (chunk if number else chunk.partition(b"[")[2]).decode("latin-1")
        lines, at = [], 0
        while not is_closed and (found := _element(rest, at)):
            element, at, is_closed = found
            lines.append(element.replace("\n", " ") + "\n")
        if lines:
            yield "".join(lines).encode("latin-1")
        rest, rows = rest[at:].lstrip(" \t\r\n"), rows + len(lines)
        if is_closed and rest:
            raise Malformed(f"expected nothing after the JSON array but found {rest[:40]!r}")
        if len(rest) > text.MAX_LINE_BYTES:
            break
    if not is_closed:
        raise Malformed(
            f"row {rows} of the JSON array is invalid, cut off, or larger than "
            f"{text.MAX_LINE_BYTES >> 20} MiB: {rest[:40]!r}"
        )


def _element(data: str, at: int) -> tuple[str, int, bool] | None:
    """Return the next element, where to continue, and whether it is the last; None: incomplete."""
    space = _SPACE.match(data, at)
    assert space is not None
    begin = space.end()
    try:
        end = begin if data.startswith("]", begin) else _DECODER.raw_decode(data, begin)[1]
    except RecursionError, ValueError:
        return None
    after = _AFTER_ELEMENT.match(data, end)
    return (data[begin:end], after.end(), after[1] == "]") if after else None
