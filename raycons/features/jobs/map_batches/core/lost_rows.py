"""Counts the rows of shards that have failed as a whole, and whose files cannot be asked."""

from collections.abc import Iterable, Sequence

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.shards import Shard
from raycons.features.jobs.maps.storage.spec import RowCounts


def share_of(shards: Iterable[Shard], inputs: Iterable[File]) -> float:
    """The fraction of the inputs' bytes that belongs to these shards."""
    total_bytes = max(sum(each.size for each in inputs), 1)
    return sum(each.file.size / each.total for each in shards) / total_bytes


def count_lost_rows(
    lost: Sequence[Shard], inputs: Iterable[File], other_rows: int, at_start: RowCounts
) -> int:
    """Their rows, at least one each. It is an estimate by their size if `at_start` is one.

    >>> inputs = File("/a.csv", 300, ""), File("/b.csv", 100, "")
    >>> lost = [Shard(inputs[0], 0, 1)]
    >>> count_lost_rows(lost, inputs, 10, RowCounts(total=45))
    35
    >>> count_lost_rows(lost, inputs, 10, RowCounts(is_estimate=True))
    30
    """
    share = share_of(lost, inputs)
    if at_start.is_estimate and other_rows and share < 1:
        return max(round(other_rows * share / (1 - share)), len(lost))
    return max(at_start.total - other_rows, len(lost))
