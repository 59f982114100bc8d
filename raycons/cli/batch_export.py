"""`raycons batch NAME --export FILE`."""

from __future__ import annotations

import os
import sys

import msgspec

from raycons.cli.output import Format, emit, note
from raycons.cli.session import connected
from raycons.formatting import printable


class ExportJson(msgspec.Struct, frozen=True):
    """What was exported, for JSON."""

    name: str
    file: str
    rows: int
    failed: int  # of the rows
    unreadable: int  # of the rows: the command cannot unpickle the input or the result
    total: int  # the inputs; those without a row have not ended


def export_batch(cluster: str | None, name: str, file: str, form: Format, *, watch: bool) -> int:
    """Write the units that have ended; returns the exit code."""
    from raycons.batches.tables.destinations import Destination
    from raycons.batches.tables.methods import check_has_results

    destination = Destination(file)
    with connected(cluster) as found:
        batch = found.batch(name, errors="return")
        check_has_results(batch._spec)
        if watch:
            destination.scratch().close()  # so a wrong path shows before the wait
            batch.watch()
        sys.path.append(os.getcwd())  # the results may be of the program's own classes
        counts = batch._export(destination, watch, None)
    done = ExportJson(name, destination.url, *counts)
    emit(done, form, lambda: _in_words(done))
    if done.unreadable:
        note(
            f"rows whose input or result cannot be unpickled here: {done.unreadable:,}. Run the "
            "command in the program's folder and environment; the file has the errors"
        )
    return int(bool(done.unreadable or (watch and done.failed)))


def _in_words(done: ExportJson) -> str:
    text = f"wrote {done.rows:,} {'row' if done.rows == 1 else 'rows'} to {printable(done.file)}"
    if done.failed:
        text += f"; failed: {done.failed:,}"
    if done.rows < done.total:
        text += f"; not ended, and left out: {done.total - done.rows:,} (--watch waits for them)"
    return text
