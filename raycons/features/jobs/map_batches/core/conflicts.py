"""Finds the few results of a shard whose types conflict with those of its other results.

The majority of the rows decides which type is right. If the first row decided, one odd first row
would make all good rows fail. If most rows conflict with what is already written, the cause is the
input or the function, and the whole shard fails.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from raycons.features.jobs.map_batches.core.contract import Codec, SchemaConflict
from raycons.features.jobs.map_batches.core.ranges import Range, Ranges, merged, size


def odd_rows(
    codec: Codec, written: bytes, written_rows: int, calls: Iterable[tuple[Ranges, Sequence[Any]]]
) -> tuple[Ranges, bytes]:
    """The rows of the calls that do not fit, and the schema of the others.

    `calls` have their rows and their results. Raises SchemaConflict unless most rows fit.
    """
    by_schema: defaultdict[bytes, list[Range]] = defaultdict(list)
    odd: list[Range] = []
    conflicts: list[SchemaConflict] = []
    for rows, results in calls:
        try:
            by_schema[codec.unify([], results)] += rows
        except SchemaConflict as conflict:  # among what one call has yielded
            odd += rows
            conflicts.append(conflict)
    schema, fitting = written, written_rows
    for own, ranges in sorted(by_schema.items(), key=lambda each: -size(each[1])):
        try:
            schema = codec.unify([schema, own])
            fitting += size(ranges)
        except SchemaConflict as conflict:
            odd += ranges
            conflicts.append(conflict)
    if conflicts and size(odd) >= fitting:
        raise conflicts[0]
    return merged(odd), schema
