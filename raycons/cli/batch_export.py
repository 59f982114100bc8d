"""`raycons job NAME --export FILE`."""

import os
import sys

import msgspec

from raycons.cli.output import Format, emit, note
from raycons.cli.session import connected
from raycons.util.formatting import printable


class ExportJson(msgspec.Struct, frozen=True):
    """What was exported, for JSON."""

    name: str
    file: str
    rows: int
    failed: int  # of the inputs
    unreadable: int  # of the rows: the command cannot unpickle the input or the result
    total: int  # the inputs; in a map, those without a row have not ended


def export_batch(cluster: str | None, name: str, file: str, form: Format, *, watch: bool) -> int:
    """Write the units that have ended; returns the exit code."""
    from raycons.features.jobs.maps.tables.destinations import Destination
    from raycons.features.jobs.maps.tables.methods import export_file

    Destination(file)  # so a wrong suffix shows without a cluster
    with connected(cluster) as found:
        batch = found.job(name, errors="return")
        destination = export_file(file, batch._spec)
        if watch:
            destination.scratch().close()  # so a wrong path shows before the wait
            batch.watch()
        sys.path.append(os.getcwd())  # the results may be of the program's own classes
        of_files = batch.progress() if batch._spec.output else None
        counts = batch._export(destination, watch, None)
    pending = counts.total - counts.rows
    if of_files is not None:  # whose function may return any number of rows
        counts = counts._replace(failed=of_files.failed, total=of_files.total)
    done = ExportJson(name, destination.url, *counts)
    emit(done, form, lambda: _in_words(done, pending))
    if of_files is not None and not of_files.finished:
        note("the job has not finished, so the file may lack rows. Add --watch to wait for them")
    if done.unreadable:
        note(
            f"rows whose input or result cannot be unpickled here: {done.unreadable:,}. Run the "
            "command in the program's folder and environment; the file contains the errors"
        )
    return int(bool(done.unreadable or (watch and done.failed)))


def _in_words(done: ExportJson, pending: int) -> str:
    text = f"wrote {done.rows:,} {'row' if done.rows == 1 else 'rows'} to {printable(done.file)}"
    if done.failed:
        text += f"; failed: {done.failed:,}"
    if pending > 0:
        text += f"; unfinished and omitted: {pending:,} (add --watch to wait for them)"
    return text
