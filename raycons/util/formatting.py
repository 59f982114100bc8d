"""Text that people read: short, in one line, and without characters that a terminal would obey."""

import re
import reprlib
from collections.abc import Iterable

DISPLAY_S = 2.0  # how long a handle waits for the cluster when a notebook shows it

_LAYOUT = re.compile(r"([\n\t])")

_repr = reprlib.Repr()
_repr.maxstring = _repr.maxother = 60


def printable(words: str) -> str:
    r"""The text in one line, with escapes for characters that XML or terminals cannot show.

    >>> print(printable("a\tb\0 \x1b[2J \u202e"))
    a\tb\x00 \x1b[2J \u202e
    """
    if words.isprintable():
        return words
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in words)


def printable_lines(text: str) -> str:
    r"""The text with the same escapes, but with its lines and tabs.

    >>> print(printable_lines("a\r\n\x1b[2J"))
    a\r
    \x1b[2J
    """
    return "".join(part if part in "\n\t" else printable(part) for part in _LAYOUT.split(text))


def shortened(words: str, most: int) -> str:
    """The text without its middle, if it has more than `most` characters.

    >>> shortened("the beginning and the end", 17)
    'the be ... he end'
    """
    if len(words) <= most:
        return words
    kept = (most - 5) // 2
    return f"{words[: most - 5 - kept]} ... {words[len(words) - kept :]}"


def brief(value: object) -> str:
    """The beginning and end of the value's `repr`; for arguments that may be anything.

    >>> print(brief("x" * 10_000_000)[:10], len(brief("x" * 10_000_000)))
    'xxxxxxxxx 60
    """
    try:
        return _repr.repr(value)
    except Exception:  # noqa: BLE001  its own __repr__ may raise anything, and long ints do
        return f"a value of type {type(value).__name__}"


def counted(count: int, noun: str, plural: str = "") -> str:
    """A number with its noun.

    >>> counted(1, "unit"), counted(1200, "unit"), counted(0, "batch", "batches")
    ('1 unit', '1,200 units', '0 batches')
    """
    return f"{count:,} {noun if count == 1 else plural or noun + 's'}"


def listed(words: Iterable[str], conjunction: str = "and") -> str:
    """Several items in a sentence.

    >>> listed("abc"), listed("ab", "or"), listed("a")
    ('a, b and c', 'a or b', 'a')
    """
    *others, last = words
    return f"{', '.join(others)} {conjunction} {last}" if others else last


def format_number(value: float) -> str:
    """A number with at least three significant digits.

    >>> format_number(39612.4), format_number(4.126), format_number(0.0312), format_number(120.0)
    ('39,612', '4.13', '0.0312', '120')
    """
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def format_short(value: float) -> str:
    """A number for narrow places.

    >>> format_short(39612.4), format_short(1000), format_short(2.5e6), format_short(0.5)
    ('39.6k', '1k', '2.5M', '0.5')
    """
    for size, letter in ((1e9, "G"), (1e6, "M"), (1e3, "k")):
        if abs(value) >= size:
            return f"{value / size:.3g}{letter}"
    return f"{value:.3g}"


def format_duration(time_ms: float) -> str:
    """A time with its unit, which is seconds from one second on.

    >>> format_duration(20.44), format_duration(999.7), format_duration(1800)
    ('20.4 ms', '1 s', '1.8 s')
    """
    if round(abs(time_ms)) < 1000:
        return f"{format_number(time_ms)} ms"
    return f"{format_number(time_ms / 1000)} s"


def format_span(seconds: float | None) -> str:
    """A span of time in its two largest units.

    >>> [format_span(it) for it in (0.00042, 0.0142, 4.26, 42.4, 3599.7, 4000, 200_000, None)]
    ['0.42 ms', '14 ms', '4.3 s', '42 s', '1 h', '1 h 6 min', '2 d 7 h', '']
    """
    if seconds is None:
        return ""
    if 0 < seconds < 0.9995:
        return f"{seconds * 1e3:.2g} ms" if seconds < 0.01 else f"{seconds * 1e3:.0f} ms"
    if seconds < 9.95:
        return f"{seconds:.2g} s"
    whole = round(seconds)
    for large, small, size, part in (
        ("d", "h", 86_400, 3600),
        ("h", "min", 3600, 60),
        ("min", "s", 60, 1),
    ):
        if whole >= size:
            count, rest = whole // size, whole % size // part
            return f"{count:,} {large} {rest} {small}" if rest else f"{count:,} {large}"
    return f"{whole} s"


def format_bytes(count: float) -> str:
    """A number of bytes, with a suitable unit.

    >>> format_bytes(1000), format_bytes(65536), format_bytes(1.5 * 1024**3)
    ('1,000 B', '64 KiB', '1.5 GiB')
    """
    for power, unit in ((3, "GiB"), (2, "MiB"), (1, "KiB")):
        if count >= 1024**power:
            return f"{format_number(count / 1024**power)} {unit}"
    return f"{format_number(count)} B"


def html_table(caption: str, headings: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    """A table for a notebook, which gives it its style. Markup in the cells stays text.

    >>> html_table("<b>", ["n"], [[1000]])
    '<table><caption>&lt;b&gt;</caption><tr><th>n</th></tr><tr><td>1,000</td></tr></table>'
    """
    from html import escape

    def cells(tag: str, values: Iterable[object]) -> str:
        texts = (f"{each:,}" if type(each) is int else str(each) for each in values)
        return "".join(f"<{tag}>{escape(printable(text))}</{tag}>" for text in texts)

    lines = (cells("th", headings), *(cells("td", row) for row in rows))
    return f"<table>{cells('caption', [caption])}<tr>{'</tr><tr>'.join(lines)}</tr></table>"


def format_job_state(state: str, failed: int) -> str:
    """Return the state of a job for display. In JSON, the state stays "finished".

    >>> format_job_state("finished", 0), format_job_state("finished", 3)
    ('finished', 'finished with failures')
    """
    return "finished with failures" if state == "finished" and failed else state
