"""Starts a job: prepares its output folder, and gives the cluster the shards that are left."""

import pickle
import secrets
import sys
import warnings
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from raycons.errors import (
    BadArgument,
    FileChanged,
    FileDamaged,
    FileUnreachable,
    JobDeleted,
    OutputUnreachable,
    RayconsError,
)
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.listing import in_given_order, stored_patterns
from raycons.features.jobs.input_files.tables.formats import format_of, list_tables
from raycons.features.jobs.input_files.tables.options import ReadOptions, checked_options
from raycons.features.jobs.input_files.tables.parquet import Bookmark
from raycons.features.jobs.input_files.tables.reading import (
    count_rows,
    index_lines,
    plan_reading,
    read_shard,
    scan_rows,
    with_column_types,
)
from raycons.features.jobs.input_files.tables.resampling import resample
from raycons.features.jobs.input_files.tables.shards import BadRow, ReadPlan, RowCount, Rows, Shard
from raycons.features.jobs.input_files.visibility import check_visible
from raycons.features.jobs.map_batches.arguments import Arguments, JobRequest
from raycons.features.jobs.map_batches.core.contract import Overtaken
from raycons.features.jobs.map_batches.core.cutting import Cutter
from raycons.features.jobs.map_batches.core.format import REPLACED, TRANSIENT, file_name
from raycons.features.jobs.map_batches.core.inventory import vanished_inputs
from raycons.features.jobs.map_batches.core.output import Summary
from raycons.features.jobs.map_batches.core.replaced import KEEP_DAYS
from raycons.features.jobs.map_batches.core.runs import (
    Request,
    Work,
    begin_run,
    describe_other_code,
)
from raycons.features.jobs.map_batches.output import map_in_threads, open_output
from raycons.features.jobs.map_batches.running.last_step import LastStep, read_shards, unit_ends
from raycons.features.jobs.map_batches.running.worker import ShardInput, WorkerOptions
from raycons.features.jobs.maps.core.bitmaps import bitmaps_by_page
from raycons.features.jobs.maps.exit_notice import print_notice
from raycons.features.jobs.maps.failures import release_units, retry_failures
from raycons.features.jobs.maps.opening import (
    StartOptions,
    begin_storing_inputs,
    warn_of_other_code,
)
from raycons.features.jobs.maps.provenance import NAMED, CodeVersion
from raycons.features.jobs.maps.running.ray_options import missing_resources, slots_for
from raycons.features.jobs.maps.storage.catalogue import BatchCatalog
from raycons.features.jobs.maps.storage.records import BatchRecords
from raycons.features.jobs.maps.storage.spec import BatchSpec, RowCounts
from raycons.features.jobs.maps.summing import count_results
from raycons.runtime.client.shell import AsyncClient
from raycons.util.formatting import format_bytes

BEGIN_TRIES = 5  # while other programs start the same job
MAX_COUNTED = 1000  # input files whose footers are read; the rows of more are estimated


class Prepared(NamedTuple):
    """A job whose folder is ready."""

    spec: BatchSpec
    code: bytes
    work: Work


async def check_name(client: AsyncClient, name: str) -> None:
    """Raise BadArgument if a `map` has this name, whose results the job would hide."""
    found = await BatchCatalog(client).find(name)
    if found is not None and not found[1].output:
        raise BadArgument(
            f"job {name!r} was started by map: choose another name, or delete the job and its "
            f"results with cluster.job({name!r}).delete()"
        )


def prepare(given: Arguments, job: JobRequest) -> Prepared:
    """List the inputs, and bring the folder in line with them. It blocks."""
    read_options = checked_options(given.read_options)
    spec, files = job.spec, list_tables(given.inputs)
    if files.matches(f"{spec.output}/{file_name(Shard(files[0], 0, 1))}"):
        raise BadArgument(
            f"the output {spec.output} is among the inputs, so the next run would read it: choose "
            "a folder outside them"
        )
    for path in (each.path for each in files if not each.path.isascii()):
        if path.encode(errors="replace").decode() != path:  # the footers are JSON
            raise BadArgument(f"the name {path!r} is not valid UTF-8: rename the file")
    check_visible(files, spec)
    output = open_output(spec.output)
    cutter = Cutter(
        _scan, job.options.batch_size, job.options.calls.concurrency, *_workers(spec), index_lines
    )
    request = Request(
        spec.name,
        in_given_order(files),
        CodeVersion.of(spec),
        given.if_changed,
        given.if_vanished,
        job.options.calls.schema,
        cutter=cutter,
        read_options=read_options,
        parts=spec.parts,
        resample=partial(
            resample, columns=job.options.columns, typed=job.options.column_types or ()
        ),
    )
    if given.compare == "content" or all(each.compares_content for each in files):
        request = request._replace(read=partial(_read, job.options, Bookmark()))
    shards = cutter.target(sum(each.size for each in files))
    make_plan = partial(plan_reading, files, shards, options=read_options)
    for _ in range(BEGIN_TRIES):
        with suppress(Overtaken):
            work = begin_run(output, request, make_plan)
            break
    else:
        raise OutputUnreachable(f"other programs keep changing the output {spec.output}")
    _warn_of_lost_reuse(spec, work)
    if work.shards:
        check_visible([spec.output], spec)
    step = LastStep(spec.output, work.record.id, work.record.run)
    last_step = b"" if work.is_complete else pickle.dumps(step)
    rows = _count(work)
    kept_rows = sum(each.done for each in work.kept.values()) - rows.done
    spec = replace(spec, rows=rows, kept_rows=kept_rows, last_step=last_step)
    if work.transient:
        spec = spec.retrying_group(TRANSIENT, secrets.randbits(63))
    return Prepared(replace(spec, patterns=stored_patterns([files])), job.code, work)


def _warn_of_lost_reuse(spec: BatchSpec, work: Work) -> None:
    """Warn if most rows of a changed text file match no call, perhaps because of their types."""
    record, code = work.record, CodeVersion.of(spec)
    if record.compare != "content":
        return
    inputs = {each.path: each for each in record.inputs if format_of(each) != "parquet"}
    before: Counter[File] = Counter()
    for each in work.before.values():
        # `column_types` is part of the version, unless the user names that.
        may_differ = spec.source.startswith(NAMED) or not all(map(code.matches, each.code))
        file = inputs.get(each.input.path, each.input)
        if file != each.input and may_differ and record.accepts(each.code):
            before[file] += each.done
    reused = Counter({cut.file: cut.reused for cut in record.cuts})
    if lost := sum(rows - reused[file] for file, rows in before.items() if rows > 2 * reused[file]):
        warnings.warn(
            f"job {spec.name!r} cannot reuse the results of {lost:,} rows in changed files: "
            "their batches now have other values or types. After a change of column_types= or "
            "columns=, this happens once for each file",
            RuntimeWarning,
            stacklevel=4,
        )


async def start_job(
    client: AsyncClient, cluster: str, given: Arguments, prepared: Prepared
) -> tuple[str, BatchSpec]:
    """Store the batch, and have it run; returns its identity and spec."""
    spec, code, work = prepared
    if given.if_changed == "redo":
        await forget_discarded_rows(client, work)
    # Shards with failed rows go first: they show soonest whether the code is mended.
    shards = sorted(work.shards, key=lambda each: file_name(each) not in work.kept)
    inputs = [ShardInput(shard, work.record.id) for shard in shards]
    # The folder has the results, so `prepare` has already raised for those of other code.
    options = StartOptions(
        _key, "redo" if given.if_changed == "redo" else "keep", detached=given.detached
    )
    starting = await begin_storing_inputs(client, cluster, spec, code, inputs, options)
    try:
        for each in inputs:
            if starting.add(each):
                await starting.flush()
        id, spec = await starting.end()
    finally:
        await starting.close()
    records = BatchRecords(client, id)
    if spec.kept_rows:
        await count_kept_rows(records, spec, work)
    if work.earlier:
        await _release_failures(records, spec, work)
    return id, spec


async def _release_failures(records: BatchRecords, spec: BatchSpec, work: Work) -> None:
    """Give another try to what this run may have mended, apart from the code."""
    selection = await records.selection(spec)
    if work.earlier and work.earlier.schema != work.record.schema:
        await retry_failures(records, selection)
    elif (await count_results(records, selection)).failed:
        # A shard that has failed as a whole has no file, so a new cluster would run it, too.
        ends = (await unit_ends(records)).items()
        if units := [
            unit
            for name, (unit, end) in ends
            if end.failure or (end.has_failed_rows and name in work.transient)
        ]:
            await release_units(records, units)


def report(prepared: Prepared) -> None:
    """Say what a repeated run has found, and warn the caller of `map_batches` of other code."""
    spec, _, work = prepared
    for line in _findings(spec, work) if work.earlier else ():
        print_notice(f"raycons: job {spec.name!r} {line}")
    if work.stale:
        warn_of_other_code(describe_other_code(spec.name, work.stale), depth=2)


def _findings(spec: BatchSpec, work: Work) -> Iterator[str]:
    yield f"has {describe_inputs(work)}"
    inputs = {each.path: each for each in work.record.inputs}
    has_changes = any(
        inputs.get(it.input.path, it.input) != it.input for it in work.before.values()
    )
    if work.recovered:
        yield f"reuses the stored results of {work.recovered:,} row{'s' * (work.recovered > 1)}"
    elif has_changes and work.record.compare != "content":
        yield 'recomputes changed files in full: pass compare="content" to reuse unchanged rows'
    if work.replaced_bytes:
        yield (
            f"keeps {format_bytes(work.replaced_bytes)} of replaced results in "
            f"{spec.output}/{REPLACED} for {KEEP_DAYS} days, or until purge()"
        )


def describe_inputs(work: Work) -> str:
    """How many of the input files are done, new and changed."""
    earlier = {each.path: each for each in work.earlier.inputs} if work.earlier else {}
    unfinished = {each.file for each in work.shards if file_name(each) not in work.kept}
    failing = {each.file for each in work.shards}

    def state(file: File) -> str:
        if file not in unfinished:
            return "with failed rows" if file in failing else "done"
        if file.path not in earlier:
            return "new"
        return "unfinished" if file == earlier[file.path] else "changed"

    counts = Counter(map(state, work.record.inputs))
    counts["vanished"] = len(vanished_inputs(work.record, work.before))
    counts["renamed"] = len({it.input.path for it in work.before.values()} & {*work.record.renamed})
    words = "done", "with failed rows", "unfinished", "new", "changed", "renamed", "vanished"
    always = "done", "new", "changed"
    parts = [f"{counts[word]:,} {word}" for word in words if counts[word] or word in always]
    total = len(work.record.inputs)
    return f"{total:,} input file{'s' * (total != 1)}: {', '.join(parts)}"


def _read(
    options: WorkerOptions, bookmark: Bookmark, shard: Shard, plan: ReadPlan
) -> Iterator[Rows | BadRow]:
    """Read the same rows as the shard's worker would."""
    plan = with_column_types(plan, options.column_types)
    return read_shard(shard, plan, options.columns, 0, bookmark)


def _key(given: ShardInput) -> str:
    return file_name(given.shard)


def _workers(spec: BatchSpec) -> tuple[int, bool]:
    """How many workers the job can have now, and whether more may come."""
    ray = sys.modules.get("ray")
    if spec.parallel or ray is None or not ray.is_initialized():
        return spec.parallel, not spec.parallel
    options, present = pickle.loads(spec.options), ray.cluster_resources()
    return 0 if missing_resources(options, present) else slots_for(options, present), True


def _scan(file: File, max_bytes: int, options: ReadOptions) -> RowCount | None:
    with suppress(FileChanged, FileDamaged, FileUnreachable):  # its worker will report it
        return scan_rows(file, max_bytes, options)
    return None


def _count(work: Work) -> RowCounts:
    """The rows that are done outside the batch's units, and those of all inputs."""
    left = set(map(file_name, work.shards))
    done = sum(each.done for name, each in work.kept.items() if name not in left)
    unfinished = sorted({each.file for each in work.shards if file_name(each) not in work.kept})
    by_input: defaultdict[File, list[Summary]] = defaultdict(list)
    for each in work.kept.values():
        by_input[each.input].append(each)
    for file in unfinished:
        by_input.pop(file, None)
    total = sum(each.done + each.failed for files in by_input.values() for each in files)
    sample = unfinished[:: len(unfinished) // (MAX_COUNTED + 1) + 1]
    counted = zip(sample, map_in_threads(_rows_of, sample), strict=True)
    known = {file: rows for file, rows in counted if rows is not None}
    if len(known) == len(unfinished):
        return RowCounts(done, 0, total + sum(known.values()))
    per_byte = sum(known.values()) / max(sum(each.size for each in known), 1)
    total += round(per_byte * sum(each.size for each in unfinished))
    return RowCounts(done, 0, max(total, done), is_estimate=True)


def _rows_of(file: File) -> int | None:
    with suppress(FileChanged, FileDamaged, FileUnreachable):  # its worker will report it
        return count_rows(file) if file.size else 0
    return None


async def forget_discarded_rows(client: AsyncClient, work: Work) -> None:
    """Before a redo starts, delete the counts of the shards that have no file.

    The counts give the progress, and decide about an early pause. The output does not depend on
    them.
    """
    names = {*map(file_name, work.shards)} - work.kept.keys()
    if not names or (found := await BatchCatalog(client).find(work.record.job)) is None:
        return
    records = BatchRecords(client, found[0])
    with suppress(JobDeleted):  # the start then makes a new one
        _, counted = await records.rows.all()
        shards = await read_shards(records, bitmaps_by_page(counted))
        await records.rows.delete([unit for unit in shards if file_name(shards[unit]) in names])


async def count_kept_rows(records: BatchRecords, spec: BatchSpec, work: Work) -> None:
    """After a start, tell a new cluster how many good rows each shard with failed rows has."""
    with suppress(RayconsError):  # the job runs already, and its workers count them later
        _, counted = await records.rows.all()
        shards = await read_shards(records, (await records.selection(spec)).pages)
        files = {unit: work.kept.get(file_name(shards[unit])) for unit in shards.keys() - counted}
        await records.rows.put_initial({unit: each.done for unit, each in files.items() if each})
