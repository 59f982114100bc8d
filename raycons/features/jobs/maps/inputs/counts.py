"""What a repeated `map` has found: how many of its inputs are done, new and changed."""

from collections.abc import Callable
from typing import NamedTuple

from raycons.features.jobs.maps.exit_notice import print_notice
from raycons.features.jobs.maps.inputs.matching import InputMatcher
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.selection import UnitSelection
from raycons.util.formatting import printable


class InputCounts(NamedTuple):
    """The inputs of a `map` whose batch existed before; each is counted once."""

    done: int
    failed: int
    unfinished: int
    new: int
    changed: int
    first_change: str = ""  # which input has changed first, and how
    reused: int = 0  # inputs that got the result of a file with the same bytes


async def count_inputs(records: BatchRecords, matcher: InputMatcher) -> InputCounts:
    """Count after the last input. New ones count as new even if their units have ended since."""
    selection, stored = matcher.selection(), UnitSelection(matcher.stored)
    known, pages = selection.without(stored.pages), await records.results.pages()
    results = [pages[page].within(units) for page, units in known.items() if page in pages]
    recorded = sum(each.recorded.bit_count() for each in results)
    failed = sum(each.failed.bit_count() for each in results)
    return InputCounts(
        done=recorded - failed,
        failed=failed,
        unfinished=selection.total - stored.total - recorded,
        new=stored.total - matcher.changed,
        changed=matcher.changed,
        first_change=await matcher.describe_first_change(),
    )


def describe_counts(name: str, counts: InputCounts) -> str:
    """The line that a repeated `map` prints.

    >>> print(describe_counts("ocr", InputCounts(1200, 3, 0, 40, 0)))
    job 'ocr' has 1,243 inputs: 1,200 done, 3 failed, 40 new, 0 changed
    """
    *numbers, first_change, reused = counts
    total = sum(counts[:-2])
    parts = [
        f"{number:,} {word}"
        for word, number in zip(counts._fields, numbers, strict=False)
        if number or word in ("done", "new", "changed")
    ]
    change = f" ({printable(first_change)})" if first_change else ""
    if reused:
        change = f"; {reused:,} reused because the content is the same"
    return f"job {name!r} has {total:,} input{'s' * (total != 1)}: {', '.join(parts)}{change}"


def print_counts(
    name: str, counts: InputCounts | None, describe: Callable[[str, InputCounts], str], *, bar: bool
) -> None:
    """Write the line, unless it is "". Without a `bar`, only work that is repeated is worth one."""
    if counts is not None and (bar or counts.changed):
        if line := describe(name, counts):
            print_notice(f"raycons: {line}")
