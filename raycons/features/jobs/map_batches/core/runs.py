"""The first step of a job, which finds the work, and the last one, which writes `_SUCCESS`.

The output folder records which shards are done, and the cluster gets only the others. So a new
cluster continues where a lost one stopped, and a finished job starts no worker.

Rules of this file
- A run first writes its inputs and options into the folder's record. It then removes `_SUCCESS`,
  and only then changes anything else. The last step of an earlier run sees the new record, and
  stops.
- If an input has changed, all its old output files are set aside before the cluster gets its new
  shards, because those may begin at other rows.
- Only files with raycons' footer are deleted. The output of an input that has vanished is deleted
  only if the user asks for it.
- Reused results become parts after the record has their cut, and before their old files go.
- Both steps may be interrupted after any write, and can then be repeated.
"""

import secrets
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.input_files.tables.options import DEFAULTS, ReadOptions
from raycons.features.jobs.input_files.tables.shards import ReadPlan, Shard
from raycons.features.jobs.map_batches.core.contract import (
    Computed,
    Overtaken,
    SchemaConflict,
    Unwanted,
)
from raycons.features.jobs.map_batches.core.cutting import Cutter
from raycons.features.jobs.map_batches.core.format import (
    FAILED,
    FORMAT,
    PARTS,
    RECORD,
    REPLACED,
    SCHEMA,
    STAGED_SUFFIX,
    SUCCESS,
    FailedRow,
    Footer,
    OutputRecord,
    Success,
    failures_name,
    is_by_product,
    parts_folder,
)
from raycons.features.jobs.map_batches.core.inventory import (
    Inventory,
    check_lossless,
    current,
    shards_of,
    staying,
    summaries_of,
    unfinished,
    vanished_inputs,
)
from raycons.features.jobs.map_batches.core.output import (
    Fence,
    MapInParallel,
    Output,
    Summary,
    staging_folder,
)
from raycons.features.jobs.map_batches.core.replaced import ReplacedResults, set_aside
from raycons.features.jobs.map_batches.core.reuse import ReadShard
from raycons.features.jobs.maps.provenance import CodeVersion, IfChanged, changed_code_error
from raycons.runtime.user_code.parts import Parts

IfVanished = Literal["raise", "keep", "delete"]


class Request(NamedTuple):
    """What one call of `map_batches` asks for."""

    job: str
    inputs: Sequence[File]
    code: CodeVersion
    if_changed: IfChanged = "keep"
    if_vanished: IfVanished = "raise"
    schema: bytes = b""
    read: ReadShard | None = None  # for compare="content"
    cutter: Cutter | None = None  # None: the plan cuts all files
    read_options: ReadOptions = DEFAULTS
    # Updates the types of a stored plan, given the earlier inputs and the present ones.
    resample: Callable[[ReadPlan, Sequence[File], Sequence[File]], ReadPlan] | None = None
    parts: Parts = ()  # of the code


class Work(NamedTuple):
    """What the first step has found."""

    record: OutputRecord
    earlier: OutputRecord | None  # that of the run before
    shards: list[Shard]  # without a file, or with failed rows
    before: dict[str, Summary]  # the data files that there were
    kept: dict[str, Summary]  # those of them that stay, and belong to the inputs
    stale: int  # rows of other code that stay
    is_complete: bool  # `_SUCCESS` holds, so there is no last step either
    recovered: int = 0  # rows whose results were reused, or restored from `_replaced`
    replaced_bytes: int = 0  # in `_replaced`
    transient: frozenset[str] = frozenset()  # the names of shards with such failures


class UnitEnd(NamedTuple):
    """What the cluster has stored for a shard."""

    has_failed_rows: bool = False
    failure: FailedRow | None = None  # of the shard as a whole


class Ending(NamedTuple):
    """What the last step has found."""

    done: int = 0  # input rows
    failed: int = 0
    again: Sequence[str] = ()  # the names of shards whose stored end does not fit the folder


# --- the first step -------------------------------------------------------------------------------


def begin_run(output: Output, request: Request, make_plan: Callable[[], ReadPlan]) -> Work:
    """Prepare the folder. Raises BadArgument before it changes anything, and Overtaken."""
    stored, tag = output.record()
    if stored is None:
        _check_unused(output)
    elif stored.job != request.job:
        raise BadArgument(
            f"the output {output.store.url} belongs to the job {stored.job!r}: use that name, or "
            "another folder"
        )
    elif stored.plan.read_options.given() != request.read_options.given():
        _check_nothing_read(output, stored)
        stored = None  # with a new identity, as if the folder had been deleted
    order = sorted(range(len(request.inputs)), key=request.inputs.__getitem__)
    record = replace(
        stored or OutputRecord(request.job, secrets.token_hex(8), make_plan()),
        inputs=(*(request.inputs[at] for at in order),),
        order=() if order == sorted(order) else (*order,),
        only_code=request.code if request.if_changed == "redo" else None,
        if_vanished=request.if_vanished,
        schema=request.schema,
        compare="metadata" if request.read is None else "content",
    )
    if stored is not None and request.resample is not None:
        record = replace(record, plan=request.resample(stored.plan, stored.inputs, record.inputs))
    found = Inventory(output, record, request.code)
    if stored is not None and request.read is not None:
        found.compare_contents(stored, request.read, request.cutter)
    if request.cutter is not None:
        found.cut_new_inputs(stored.inputs if stored else (), request.cutter)
    record, shards, before = found.record, found.shards, found.files
    _check_vanished(output, record, found.vanished())
    found.check_schema()
    stale = found.rows_of_other_code()
    if stale and request.if_changed == "raise":
        counted = describe_other_code(request.job, stale)
        raise changed_code_error(counted, request.code, request.parts, found.versions())
    if record != stored:
        record = replace(found.pruned_record(), run=record.run + 1, format=FORMAT)
        output.store.make()
        output.write(RECORD, msgspec.json.encode(record), tag)
    elif not found.left and output.read(SUCCESS)[0] == _success(record, before):
        work = Work(record, stored, [], before, found.kept, stale, is_complete=True)
        return work._replace(replaced_bytes=ReplacedResults(output).expire(record))
    output.store.delete(output.store.walk(staging_folder(SUCCESS)))
    output.store.delete([SUCCESS])
    found.write_parts()
    present, outdated = _sort_out(output, record, shards)
    set_aside(output, record, outdated, partial(_check_run, output, record.id, record.run))
    if not any(each.done for each in present.values()):
        output.store.delete([SCHEMA])
    kept = current(record, shards, present)
    work = Work(record, stored, unfinished(shards, kept), before, kept, stale, is_complete=False)
    return work._replace(
        recovered=found.recovered_rows(),
        transient=found.with_transient_failures(),
        replaced_bytes=ReplacedResults(output).expire(record),
    )


def describe_other_code(job: str, rows: int) -> str:
    """The beginning of a warning or an error."""
    return (
        f"the function of job {job!r} has changed: a different version computed up to {rows:,} rows"
    )


def _check_unused(output: Output) -> None:
    names = output.store.list()
    if RECORD in names:
        raise Overtaken("another program has just started the same job")
    for name in sorted(names):
        if name != PARTS and not name.startswith("."):
            raise output.foreign_error(name)


def _check_nothing_read(output: Output, stored: OutputRecord) -> None:
    """Other options move the rows, so they need a job that has ended without reading any."""
    if (
        not _own(output, FAILED)
        or _parts(output)
        or output.summaries()
        or any(output.store.walk(REPLACED))
    ):
        raise BadArgument(
            f"job {stored.job!r} was started with "
            f"read_options={stored.plan.read_options.given() or None}, and its stored rows depend "
            "on that. Pass the same options to resume it. To start over with the new ones, choose "
            f"another output or delete {output.store.url}"
        )


def _check_vanished(output: Output, record: OutputRecord, paths: Sequence[str]) -> None:
    if record.if_vanished == "raise" and paths:
        others = f" and {len(paths) - 1:,} more" * (len(paths) > 1)
        advice = (
            'Pass if_vanished="delete" to reuse the rows that other inputs contain, and to '
            "permanently remove the rest (this includes all rows that raycons 0.3.0 computed)"
            if record.compare == "content"
            else 'If files were renamed or moved, pass compare="content" to reuse their results. '
            'Otherwise pass if_vanished="delete" to remove these rows'
        )
        raise BadArgument(
            f"the output {output.store.url} has rows from {paths[0]}{others}, which the inputs no "
            f'longer include. {advice}, or "keep" if the files are only left out of this run'
        )


def _sort_out(
    output: Output, record: OutputRecord, shards: Mapping[str, Shard]
) -> tuple[dict[str, Summary], dict[str, Summary]]:
    """The data files that may stay; and the other files and parts. No worker can add a file."""
    # First the staged files, and then the listing: see `output`.
    folders = set(map(parts_folder, shards.values()))
    staged = [name for name, folder in _parts(output) if folder not in folders]
    staged = [name for name in staged if name.endswith(STAGED_SUFFIX)]
    _delete(output, staged, partial(_check_run, output, record.id, record.run))
    parts, files = summaries_of(output.parts(PARTS)), output.summaries()
    kept = staying(record, shards, files)
    # After "raise" has passed, only a late worker can have added parts of a vanished input.
    kept_parts = (staying if record.if_vanished == "keep" else current)(record, shards, parts)
    return kept, {n: it for n, it in (parts | files).items() if not (n in kept or n in kept_parts)}


def _parts(output: Output) -> list[tuple[str, str]]:
    """The parts and the staged files of shards, each with its folder."""
    names = [name for name in _own(output, PARTS) if not name.startswith(f"{PARTS}/_")]
    return [(name, name.rpartition("/")[0]) for name in names]


def _own(output: Output, folder: str) -> list[str]:
    """The files below a folder, without those that a user has put there."""
    return [*filter(is_by_product, output.store.walk(folder))]


def _delete(output: Output, names: Sequence[str], fence: Fence) -> None:
    if names:
        fence()
        output.store.delete(names)


def _check_run(output: Output, id: str, run: int) -> OutputRecord:
    record, _ = output.record()
    if record is None or (record.id, record.run) != (id, run):
        raise Unwanted(f"the output {output.store.url} was deleted, or another run has started")
    return record


def _success(record: OutputRecord, names: Iterable[str]) -> bytes:
    return msgspec.json.encode(Success(record.run, sorted(names)))


# --- the last step --------------------------------------------------------------------------------


def finish_run(
    output: Output,
    id: str,
    run: int,
    ends: Mapping[str, UnitEnd],
    check_batch: Fence,
    map_rewrites: MapInParallel = map,
) -> Ending:
    """Complete the folder after all units have ended; `id` and `run` are those of its record.

    `check_batch` raises Overtaken if the units may have other `ends` by now. Raises Overtaken, and
    BadArgument for what only the user can mend.
    """

    def fence() -> None:
        _check_run(output, id, run)
        check_batch()

    record = _check_run(output, id, run)
    shards = shards_of(record)
    files, outdated = _sort_out(output, record, shards)
    # A shard replaces the file that has its name, on condition.
    set_aside(output, record, {n: it for n, it in outdated.items() if n not in shards}, fence)
    _check_vanished(output, record, vanished_inputs(record, files))
    if again := [name for name in shards if not _fits(files.get(name), ends.get(name, UnitEnd()))]:
        if lost := [name for name in again if name not in ends]:
            raise Unwanted(f"{output.store.url}/{lost[0]} changed while the job was running")
        return Ending(again=again)
    _unify_schemas(output, record, files, fence, map_rewrites)
    own = {name: each for name, each in files.items() if name in shards}
    broken = {n: row for n, end in ends.items() if (row := end.failure) and n not in files}
    _write_failures(output, own, broken, fence)
    joined = {parts_folder(shards[name]) for name in own}
    _delete(output, [name for name, folder in _parts(output) if folder in joined], fence)
    output.summaries()
    output.write_index()
    failed = len(broken) + sum(each.failed for each in own.values())
    if not failed:
        _write_success(output, record, files, fence)
    return Ending(sum(each.done for each in own.values()), failed)


def _fits(file: Summary | None, end: UnitEnd) -> bool:
    if end.failure is not None:
        return True
    # Only a unit that has failed can be retried.
    return file is not None and (end.has_failed_rows or not file.failed)


def _unify_schemas(
    output: Output,
    record: OutputRecord,
    files: Mapping[str, Summary],
    fence: Fence,
    map_rewrites: MapInParallel,
) -> None:
    """Rewrite the files whose schema is not the common one."""
    schema = record.schema
    check_lossless(output, files, schema)  # a worker of the run before may have added a file
    for own, source in () if schema else {e.schema: e.input for e in files.values()}.items():
        try:
            schema = output.codec.unify([schema, own])
        except SchemaConflict as conflict:
            raise SchemaConflict(f"{source}: {conflict}") from None

    def rewrite(name: str) -> None:
        if (piece := output.piece(name)) is None or piece.tag != files[name].tag:
            raise Overtaken(f"{output.store.url}/{name} has changed")
        footer = replace(piece.footer, generation=piece.footer.generation + 1)
        shard = footer.source
        try:
            output.publish(shard, [piece], Computed(), schema, footer, before=piece, fence=fence)
        except SchemaConflict as conflict:
            raise SchemaConflict(f"{shard.file}: {conflict}") from None

    [*map_rewrites(rewrite, [name for name, each in files.items() if each.schema != schema])]


def failed_rows(footer: Footer) -> list[FailedRow]:
    """The failures in the footer of a data file."""
    return [FailedRow(footer.input.path, f.number, f.error, f.traceback) for f in footer.failures]


def _write_failures(
    output: Output, files: Mapping[str, Summary], broken: Mapping[str, FailedRow], fence: Fence
) -> None:
    def write(name: str) -> None:
        piece = None if name in broken else output.piece(name)
        rows = [broken[name]] if name in broken else failed_rows(piece.footer) if piece else []
        lines = (msgspec.json.encode(row._asdict()) + b"\n" for row in rows)
        output.overwrite(failures_name(name), b"".join(lines), fence)

    staged = [name for name in _own(output, PARTS) if name.startswith(staging_folder(FAILED))]
    _delete(output, staged, fence)  # of an earlier last step
    names = [*broken, *(name for name, each in files.items() if each.failed)]
    [*output.map_in_parallel(write, names)]
    _delete(output, sorted({*_own(output, FAILED)} - {*map(failures_name, names)}), fence)


def _write_success(
    output: Output, record: OutputRecord, names: Iterable[str], fence: Fence
) -> None:
    content = _success(record, names)
    output.overwrite(SUCCESS, content, fence)
    try:  # a bucket cannot revoke a request that is on its way
        _check_run(output, record.id, record.run)
    except Overtaken:
        if output.read(SUCCESS)[0] == content:
            output.store.delete([SUCCESS])
        raise
