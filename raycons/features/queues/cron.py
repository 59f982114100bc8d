"""Turns schedules as people type them into plain cron expressions.

Rules are stored in the plain form, which `cronsim` reads.
"""

import re
from typing import NamedTuple

_NICKNAMES = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}


class _Field(NamedTuple):
    unit: str
    values: range
    names: tuple[str, ...] = ()  # of the values

    def number(self, word: str) -> int | None:
        """The value for digits, or for the first three or more letters of its name."""
        if word.isascii() and word.isdecimal():
            return int(word)
        named = zip(self.values, self.names, strict=False)
        return next((n for n, name in named if word[2:] and name.startswith(word.lower())), None)


_MONTHS = "january february march april may june july august september october november december"
_WEEKDAYS = "sunday monday tuesday wednesday thursday friday saturday"
_DAY = _Field("days", range(1, 32))
_WEEKDAY = _Field("days of the week", range(7), tuple(_WEEKDAYS.split()))  # 7 is Sunday, too
_FIELDS = (
    _Field("seconds", range(60)),
    _Field("minutes", range(60)),
    _Field("hours", range(24)),
    _DAY,
    _Field("months", range(1, 13), tuple(_MONTHS.split())),
    _WEEKDAY,
)


def split_time_zone(expression: str) -> tuple[str, str | None]:
    """An expression without its prefix for the time zone, and that zone.

    >>> split_time_zone("CRON_TZ=Europe/Berlin 0 6 * * *")
    ('0 6 * * *', 'Europe/Berlin')
    """
    found = re.fullmatch(r"(?:CRON_)?TZ=(\S*) (.*)", expression)
    return (found[2], found[1]) if found else (expression, None)


def normalize(expression: str) -> str:
    """The plain form; raises ValueError with the cause if the meaning is unclear.

    Expressions that are plain already stay as they are. `cronsim` finds the remaining errors.

    >>> normalize("@daily"), normalize("0 22-1 ? * Saturday-sun")
    ('0 0 * * *', '0 22,23,0,1 * * 6,0')
    """
    if expression.startswith("@"):
        if expression.lower() not in _NICKNAMES:
            raise ValueError(f"the names with @ are {', '.join(_NICKNAMES)}")
        return _NICKNAMES[expression.lower()]
    texts = expression.split()
    if len(texts) == 7 and texts[6] == "*":  # every year, in Quartz
        del texts[6]
    if len(texts) not in (5, 6):
        raise ValueError(f"it needs 5 fields, or 6 with seconds first, but has {len(texts)}")
    fields = _FIELDS[-len(texts) :]
    if any(
        text == "?" and f not in (_DAY, _WEEKDAY) for f, text in zip(fields, texts, strict=True)
    ):
        raise ValueError(
            "? is allowed only for days; 6 fields begin with seconds, and have no year"
        )
    if len(texts) == 6 and texts[3] == "?" and re.search(r"(?:^|[,-])\d", texts[5]):
        raise ValueError("Quartz and cron number the days of the week differently, so name them")
    return " ".join(
        "*" if text == "?" else ",".join(_normalize_term(field, term) for term in text.split(","))
        for field, text in zip(fields, texts, strict=True)
    )


def _normalize_term(field: _Field, term: str) -> str:
    """The plain form of a value or range, with its step."""

    def abbreviated(word: re.Match[str]) -> str:
        return word[0] if field.number(word[0]) is None else word[0][:3]

    term = re.sub("[A-Za-z]+", abbreviated, term)
    found = re.fullmatch(r"(\*|\w+)(?:-(\w+))?(?:/([0-9]+))?", term)
    if found is None:
        return term
    step, values = int(found[3] or 1), [*field.values]
    if step > len(values):
        raise ValueError(
            f"a step counts within the {len(values)} {field.unit} of its field, so {term} would not"
            f" tick every {step} {field.unit}"
        )
    first, last = field.number(found[1]), field.number(found[2] or "")
    if first is None or last is None or first <= last or not step:
        return term
    first = 0 if field is _WEEKDAY and first == 7 else first
    if first not in values or last not in values:
        return term
    if field is _DAY and step > 1:
        raise ValueError(f"{term} has a step across the end of a month, whose length varies")
    at = values.index(first)
    rotated = values[at:] + values[:at]
    return ",".join(map(str, rotated[: rotated.index(last) + 1 : step]))


def from_interval(seconds: float) -> str | None:
    """The expression that ticks at the multiples of an interval since midnight, if there is one.

    >>> from_interval(86_400), from_interval(7200), from_interval(1800), from_interval(5400)
    ('0 0 * * *', '0 */2 * * *', '*/30 * * * *', None)
    """
    if seconds == 86_400:
        return "0 0 * * *"
    if seconds % 3600 == 0 and 86_400 % seconds == 0:
        return f"0 */{seconds / 3600:g} * * *"
    if seconds % 60 == 0 and 3600 % seconds == 0:
        return f"*/{seconds / 60:g} * * * *"
    return None
