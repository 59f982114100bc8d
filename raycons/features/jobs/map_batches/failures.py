"""Lists the failed rows of a job, from the footers in its output."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice

from raycons.errors import FileChanged, OutputUnreachable
from raycons.features.jobs.input_files.tables.reading import locate
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Shard
from raycons.features.jobs.map_batches.core.format import (
    PARTS,
    FailedRow,
    Footer,
    OutputRecord,
    parts_folder,
)
from raycons.features.jobs.map_batches.core.inventory import shards_of
from raycons.features.jobs.map_batches.core.output import Output
from raycons.features.jobs.map_batches.core.ranges import merged, within
from raycons.features.jobs.map_batches.core.runs import UnitEnd, failed_rows
from raycons.features.jobs.map_batches.output import open_output


def list_failed_rows(url: str, id: str, ends: Mapping[str, UnitEnd]) -> list[FailedRow]:
    """Those of the shards with these names, also of unfinished ones, in order. It blocks.

    Raises OutputUnreachable unless this host sees the output with this identity at `url`.
    """
    output, record = _open(url, id)
    return [*_failed_rows(output, record, ends)]


def first_failed_rows(url: str, limit: int | None) -> list[FailedRow]:
    """The first that the output at `url` lists, or all, without asking the cluster. It blocks."""
    output, record = _open(url)
    ends = dict.fromkeys(shards_of(record), UnitEnd())
    return [*islice(_failed_rows(output, record, ends), limit)]


def _open(url: str, id: str = "") -> tuple[Output, OutputRecord]:
    output = open_output(url)
    record, _ = output.record()
    if record is None or id not in ("", record.id):
        raise OutputUnreachable(
            f"this host cannot see the output {url}, or it was deleted: list the failed rows on a "
            "host where that output is visible"
        )
    return output, record


def _failed_rows(
    output: Output, record: OutputRecord, ends: Mapping[str, UnitEnd]
) -> Iterator[FailedRow]:
    shards = {name: shard for name, shard in shards_of(record).items() if name in ends}
    parts: defaultdict[str, list[Footer]] = defaultdict(list)
    for part in output.parts(PARTS):  # first: a shard deletes them after it has its file
        parts[part.name.rpartition("/")[0]].append(part.footer)
    files = output.summaries()
    for name, shard in shards.items():
        if name in files:
            piece = output.piece(name) if files[name].failed else None
            yield from failed_rows(piece.footer) if piece else []
        elif failure := ends[name].failure:
            yield failure
        else:
            yield from _in_parts(shard, record.plan, parts[parts_folder(shard)])


def _in_parts(shard: Shard, plan: ReadPlan, parts: list[Footer]) -> Iterator[FailedRow]:
    done = merged(rows for each in parts for rows in each.done)
    failures = {each.position: each for part in parts for each in part.failures}
    if positions := [at for at in sorted(failures) if not within(done, at, at + 1)]:
        with suppress(FileChanged):
            for at, (_, number) in zip(positions, locate(shard, plan, positions), strict=True):
                yield FailedRow(shard.file.path, number, failures[at].error, failures[at].traceback)
