"""Masks the values of `env=` in errors, before they leave the worker."""

import html
import json
import os
import re
from base64 import b64encode
from collections.abc import Iterable, Iterator

MIN_CHARS = 5  # shorter values, such as "1" or "true", would match all over a traceback
MAX_SHORTENED_CHARS = 128  # that are recognized on either side of an ellipsis

_patterns: list[re.Pattern[bytes]] = []  # of this process, the longest first
_shortened_patterns: dict[bytes, re.Pattern[bytes]] = {}  # by value


def register_secrets(values: Iterable[str]) -> None:
    """Mask these values from now on. Each line counts, because tracebacks may indent them."""
    parts = {part.strip() for value in values for part in (value, *value.splitlines())}
    texts = {it for part in parts if len(part) >= MIN_CHARS for it in (part, *_in_base64(part))}
    ordered = sorted(texts, key=len, reverse=True)
    _patterns[:] = [re.compile(b"".join(map(_spellings, each))) for each in ordered]
    _shortened_patterns.clear()
    for text in {it for part in parts if len(part) > MIN_CHARS for it in (part, repr(part)[1:-1])}:
        _shortened_patterns[text.encode(errors="surrogatepass")] = re.compile(_shortened(text))


def masked(text: str) -> str:
    """Return the text with `***` in place of each secret. Call this before you shorten it."""
    data = text.encode(errors="surrogatepass")
    for pattern in _patterns_for(data):
        data = pattern.sub(b"***", data)
    return data.decode(errors="surrogatepass")


def masked_pickle(data: bytes) -> bytes:
    """Mask a pickled exception, which may hold a whole request. Its strings keep their lengths."""
    for pattern in _patterns_for(data):
        data = pattern.sub(lambda found: b"*" * len(found[0]), data)
    return data


def _patterns_for(data: bytes) -> Iterator[re.Pattern[bytes]]:
    yield from _patterns
    for value, pattern in _shortened_patterns.items():
        if value[:MIN_CHARS] in data or value[-MIN_CHARS:] in data:  # much faster than the pattern
            yield pattern


def _spellings(char: str) -> bytes:
    """Return a pattern for a character as it is, and as URLs, Python, JSON and HTML escape it."""
    if char.isascii() and char.isalnum():
        return char.encode()
    raw, code = os.fsencode(char), ord(char)
    in_url = "".join(f"%{byte:02x}" for byte in raw)
    escapes = {ascii(char)[1:-1], repr(raw)[2:-1], json.dumps(char)[1:-1], f"\\u{code:04x}"}
    escapes |= {f"\\{char}", f"\\\\\\{char}"}
    forms = escapes | {each.replace("\\", "\\\\") for each in escapes}
    forms |= {char, char.replace(" ", "+"), in_url, in_url.replace("%", "%25")}
    forms |= {html.escape(char), f"&#{code};", f"&#x{code:x};"}
    choices = "|".join(map(re.escape, sorted(forms, key=len, reverse=True)))
    return f"(?i:{choices})".encode(errors="surrogatepass")


def _shortened(value: str) -> bytes:
    """Return a pattern for the ends of a value that a library, such as pydantic, has shortened."""
    lengths = range(min(len(value), MAX_SHORTENED_CHARS), MIN_CHARS - 1, -1)
    starts = "|".join(re.escape(value[:length]) for length in lengths)
    ends = "|".join(re.escape(value[-length:]) for length in lengths)
    ellipsis = r"\.\.\.|…"  # three bytes each, as a lookbehind requires
    return f"(?:{starts})(?={ellipsis})|(?<={ellipsis})(?:{ends})".encode(errors="surrogatepass")


def _in_base64(value: str) -> Iterator[str]:
    """Yield what HTTP basic authentication makes of a password, after a name of any length."""
    for start in range(3):
        raw = os.fsencode(value)[start:]
        if len(text := b64encode(raw[: len(raw) // 3 * 3]).decode()) >= MIN_CHARS:
            yield text
