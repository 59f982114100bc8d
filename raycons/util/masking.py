"""Masks secrets in text: in errors before they are stored, and in all that the dashboard sends.

A secret is known by its value, if `env=` or a variable with a secret's name holds it. Otherwise, it
is recognized by its place: in a URL, or assigned to a secret's name.
"""

import html
import json
import os
import re
from base64 import b64encode
from collections.abc import Iterable, Iterator
from functools import lru_cache

HIDDEN = "***"
MIN_CHARS = 5  # shorter values, such as "1" or "true", would match all over a traceback
MAX_SHORTENED_CHARS = 128  # that are recognized on either side of an ellipsis

_SECRET = (
    r"(?:pass(?:word|wd|phrase)|(?<![a-z])(?:pass|pwd)|secret|token|authorization|credentials?"
    r"|(?:api|access|account|secret|private)[_ -]?key)"
)
_ENVIRONMENT = r"(?<![a-z])(?:env|environ|environment|env_vars)"
_SECRET_NAME = re.compile(rf"(?i)(?:{_SECRET}|{_ENVIRONMENT})$")
_SECRET_VARIABLE = re.compile(
    rf"(?i)(?!PWD$).*(?:{_SECRET}|(?P<vague>_(?:KEY|KEY_BASE|PAT|DSN|AUTH))"
    r"|CONNECTION_STRING|WEBHOOK(?:_URL)?)(?:_?\d+)?"
)
_SETTING = re.compile(rf"(?i)false|/.*\.\w+|{_SECRET}")  # a switch, a file, or a placeholder
_FILE = re.compile(r"[\w./=-]+\.[a-z]{2,7}")  # such as the key of an object in a bucket
_WORD = re.compile(r"[A-Za-z][a-z_]{0,14}")

_ELLIPSIS = r"(?:\.\.\.|…)"
_IN_PASSWORD = r"""(?:(?!://)[^\s"']|["'](?![,:)\]}])| \.\.\. )"""
_PLACES = [  # in each, the secret follows the first group
    re.compile(pattern)
    for pattern in (
        rf"(://[^\s/:\[]*:)(?!\d+[/?]){_IN_PASSWORD}+(?=@)",
        r"(://)[\w-]{20,}(?=@)",
        # A library has shortened the URL, and left the start or the end of its password.
        rf"""(://[^\s/:\[]*:)(?!\d+\b)[^\s"'@:]+(?= ?{_ELLIPSIS})""",
        rf"""({_ELLIPSIS} ?)(?:[^\s"'@/]{{1,200}}(?=@[\w.-]+[:/]\w)"""
        r"""|[^\s"'@/:]{0,200}:[^\s"'@/]{1,200}(?=@))""",
        r"(?i)([?&](?:key|sig|[a-z-]{0,10}signature)=)[\w%+/=-]{16,}",
        r"(Bearer )[\w.~+/=-]{16,}",
        r"(PRIVATE KEY-----)(?:\s|\\n)+[\w\s+/=\\]{16,}",
    )
]
_SPACE = r"(?:[ \t]|\\t)*"
_ASSIGNED = re.compile(
    rf"""(?P<name>{_SECRET})(?P<sign>(?:\\?["'])?{_SPACE}(?:=(?!=)|:(?!:)){_SPACE})(?:"""
    r"""(?P<quoted>b?(?P<quote>\\?["'])(?:(?!(?P=quote))\\?.)*(?P=quote)?)"""
    r"""|[\w.]*[(\[{][^)\]}\n]*[)\]}]?[^\s,;&)\]}"']*"""
    r"""|(?:Bearer |Basic |Token )?(?:[^\s,;&)"']|,(?=\w))+)"""
    rf"""|(?P<environment>{_ENVIRONMENT}["']?\s?[=:(]\s?)\{{.*""",
    re.IGNORECASE,
)
# In a configuration file, a value without quotes ends with its line.
_CONFIGURED = re.compile(
    rf"(?im)^([ \t]*(?:[\w.-]{{0,60}}[_.-])?{_SECRET}(?:[ \t]+=|:)[ \t]+)[^\s\"'].*"
)
_SOURCE = re.compile(r'(?m)^(([ |]*)File ".*", line \d+.*\n(?:\2  .*\n)+)')  # in a traceback
_NO_VALUE = re.compile(r"(?:\*\*\*|None|True|False|null|'\W{0,2}'|\"\W{0,2}\")[\]}>.…]*")
_REASON = re.compile(r"[A-Za-z][a-z]{0,14}(?P<more> [a-z]+\b)?(?(more)|[.!]?(?![^\s,;)\"']))")

_registered: set[str] = set()  # in this process


def register_secrets(values: Iterable[str]) -> None:
    """Mask these values from now on, whatever their variables are called."""
    _registered.clear()
    _registered.update(values)


def is_secret(name: object) -> bool:
    """Whether a key or a field of this name is likely to hold a password or an environment.

    >>> [is_secret(name) for name in ("db/password", b"DB_PASS", "compass", "jobs/42")]
    [True, True, False, False]
    """
    if isinstance(name, bytes):
        name = name[-100:].decode(errors="replace")
    return isinstance(name, str) and bool(_SECRET_NAME.search(name[-100:]))


def masked(text: str) -> str:
    """Return the text with `***` in place of each secret. Call this before you shorten it.

    >>> masked("postgresql://ada:hunter2@db/shop or host=db password=hunter2")
    'postgresql://ada:***@db/shop or host=db password=***'
    >>> masked("Invalid token: expired")
    'Invalid token: expired'
    """
    if len(text) < MIN_CHARS:
        return text
    data = text.encode(errors="surrogatepass")
    for pattern in _patterns_for(data, _secret_variables()):
        data = pattern.sub(HIDDEN.encode(), data)
    text = data.decode(errors="surrogatepass")
    for place in _PLACES:
        text = place.sub(rf"\1{HIDDEN}", text)
    if ":" not in text and "=" not in text and "(" not in text:
        return text
    parts = _SOURCE.split(text)  # other text, then source code and its indentation, and so on
    parts[::3] = [
        _ASSIGNED.sub(_without_value, _CONFIGURED.sub(rf"\1{HIDDEN}", each)) for each in parts[::3]
    ]
    parts[1::3] = [_ASSIGNED.sub(_without_literal, each) for each in parts[1::3]]
    del parts[2::3]
    return "".join(parts)


def masked_pickle(data: bytes) -> bytes:
    """Mask a pickled exception, which may hold a whole request. Its strings keep their lengths."""
    # A password such as "redis" is also the name of the module that the exception needs.
    values = (each for each in _secret_variables() if not _WORD.fullmatch(each))
    for pattern in _patterns_for(data, values):
        data = pattern.sub(lambda found: b"*" * len(found[0]), data)
    return data


def _without_value(found: re.Match[str]) -> str:
    label = found["environment"] or found["name"] + found["sign"]
    is_harmless = _NO_VALUE.fullmatch(found[0], len(label)) or _is_sentence(found)
    return found[0] if is_harmless else label + HIDDEN


def _without_literal(found: re.Match[str]) -> str:
    """In source code, `token = fetch(url)` reveals nothing."""
    return _without_value(found) if found["quoted"] else found[0]


def _is_sentence(found: re.Match[str]) -> bool:
    """Whether words surround the colon: "Invalid token: expired", "BadPassword: too short"."""
    before = found.string[max(0, found.start() - 2) : found.start() + 1]
    if found["sign"] != ": " or found["name"].lower() == "authorization":
        return False
    if not re.fullmatch("[A-Za-z] .|.[a-z][A-Z]", before):
        return False
    reason = _REASON.match(found.string, found.end("sign"))
    # A single word can be a password, but not a token.
    return reason is not None and bool(reason["more"] or found["name"][0] not in "pP")


def _secret_variables() -> Iterator[str]:
    for name in os.environ:
        if found := _match_variable(name):
            value = os.environ.get(name, "")
            is_name = found["vague"] and (_WORD.fullmatch(value) or _FILE.fullmatch(value))
            if not (is_name or _SETTING.fullmatch(value)):
                yield value


_match_variable = lru_cache(4096)(_SECRET_VARIABLE.fullmatch)


def _patterns_for(data: bytes, variables: Iterable[str]) -> Iterator[re.Pattern[bytes]]:
    whole, shortened = _compile(frozenset({*_registered, *variables}))
    yield from whole
    for value, pattern in shortened.items():
        if value[:MIN_CHARS] in data or value[-MIN_CHARS:] in data:  # much faster than the pattern
            yield pattern


@lru_cache(4)
def _compile(
    values: frozenset[str],
) -> tuple[list[re.Pattern[bytes]], dict[bytes, re.Pattern[bytes]]]:
    """Patterns for whole values, the longest first, and for shortened ones, by value.

    Each line counts, because tracebacks may indent them.
    """
    parts = {part.strip() for value in values for part in (value, *value.splitlines())}
    texts = {it for part in parts if len(part) >= MIN_CHARS for it in (part, *_in_base64(part))}
    ordered = sorted(texts, key=len, reverse=True)
    long = {it for part in parts if len(part) > MIN_CHARS for it in (part, repr(part)[1:-1])}
    return (
        [re.compile(b"".join(map(_spellings, each))) for each in ordered],
        {each.encode(errors="surrogatepass"): re.compile(_shortened(each)) for each in long},
    )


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
