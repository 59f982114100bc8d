"""Decides which differences between the outcomes of two versions are regressions."""

from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Annotated, Any

import msgspec

FACTOR = 2  # this much work is a regression
# Housekeeping adds up to this many entries to a log, and timing can split a batch.
NOISE = {"log entries": 20}


class Outcome(msgspec.Struct):
    """What one program has computed, and how much work that took."""

    results: dict[str, Any] = {}
    work: dict[str, int] = {}
    error: str = ""  # the exception that ended it


class Entry(msgspec.Struct, forbid_unknown_fields=True):
    """An intended difference from one release."""

    release: str
    programs: str  # a name, in which * matches anything
    reason: Annotated[str, msgspec.Meta(pattern=r"\S")]
    results: dict[str, Any] = {}  # the corrected values, which replace those of the release
    work: dict[str, float] = {}  # the factors that replace `FACTOR`


class _Accepted(msgspec.Struct, forbid_unknown_fields=True):
    change: list[Entry] = []


def accepted_since(release: str, text: str) -> list[Entry]:
    """The entries of a TOML text that apply to a release. Raises `msgspec.DecodeError`."""
    return [it for it in msgspec.toml.decode(text, type=_Accepted).change if it.release == release]


def regressions(
    old: Mapping[str, Outcome], new: Mapping[str, Outcome], accepted: Sequence[Entry] = ()
) -> Iterator[str]:
    """One line for each regression. Both versions must have run the same programs."""
    for name in new:
        entries = [it for it in accepted if fnmatchcase(name, it.programs)]
        yield from (f"{name}: {it}" for it in _differences(old[name], new[name], entries))


def _differences(old: Outcome, new: Outcome, entries: Sequence[Entry]) -> Iterator[str]:
    if new.error:  # even if it is the same as before, because nothing was compared then
        yield f"raised {new.error}"
        return
    expected, factors = dict(old.results), dict.fromkeys(old.work, float(FACTOR))
    for entry in entries:
        expected |= entry.results
        factors |= entry.work
    if old.error and not expected:
        yield f"the old version raised {old.error}"
    for name, value in expected.items():
        if new.results.get(name) != value:
            yield f"{name!r} is {new.results.get(name)!r}, expected {value!r}"
    for name, before in old.work.items():
        now = new.work[name]
        if now > before + NOISE.get(name, 0) and now >= factors[name] * before:
            yield f"{now:,} {name}, previously {before:,}"
