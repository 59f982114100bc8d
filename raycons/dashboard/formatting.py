"""Numbers, durations and links as the pages show them."""

from urllib.parse import quote, urlencode


def url(view: str, /, **parameters: object) -> str:
    """A relative URL, which therefore works behind any prefix. Empty parameters are left out.

    >>> url("batch", name="a/b & c", start=None), url("")
    ('batch?name=a%2Fb%20%26%20c', './')
    """
    given = {name: str(value) for name, value in parameters.items() if value not in (None, "")}
    query = urlencode(given, errors="surrogateescape", quote_via=quote)
    return f"{view or './'}?{query}" if query else view or "./"


def duration(seconds: float | None) -> str:
    """A span of time in its two largest units.

    >>> [duration(each) for each in (0.00042, 0.0142, 4.26, 42.4, 3599.7, 4000, 200_000, None)]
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


def counted(count: int, noun: str, plural: str = "") -> str:
    """A number with its noun.

    >>> counted(1, "unit"), counted(1200, "unit"), counted(0, "batch", "batches")
    ('1 unit', '1,200 units', '0 batches')
    """
    return f"{count:,} {noun if count == 1 else plural or noun + 's'}"
