"""A sparse index of a text file: offsets at which records begin, with their line numbers.

Only the text before a record shows its line number, and in CSV whether it is inside quotes. With
the index, a process scans that text once at most, and not at all if the job has stored an index.
"""

import functools
from collections.abc import Callable, Iterator

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables import text
from raycons.features.jobs.input_files.tables.options import ReadOptions
from raycons.features.jobs.input_files.tables.text import Block


@functools.lru_cache(maxsize=64)
def line_index(_file: File, _options: ReadOptions) -> dict[int, int]:
    """Return this process's index of one version of a file. Any thread may add entries."""
    return {}


def numbered_blocks(
    index: dict[int, int],
    first: tuple[int, int],
    offset: int,
    blocks_at: Callable[[int], Iterator[Block]],
) -> Iterator[tuple[int, Block]]:
    """Yield each block after its line number, from the last known record up to `offset` on.

    `first` is the entry of the file's first record. The index grows meanwhile.
    """
    known, line = max((it for it in index.copy().items() if it[0] <= offset), default=first)
    for block in blocks_at(known):
        if block.offset >= known + text.CHUNK_BYTES // 2:
            index[known := block.offset] = line
        yield line, block
        line += block.data.count(b"\n")
