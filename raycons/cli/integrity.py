"""`raycons status --verify`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource
from rich import box
from rich.console import Group
from rich.table import Table

from raycons.cli.output import Format, Text, emit
from raycons.cli.session import CONNECT_TIMEOUT_S, connected

if TYPE_CHECKING:
    from raycons.runtime.cluster.integrity import IntegrityReport
    from raycons.runtime.cluster.status import ClusterStatus

DEFAULT_TIMEOUT_S = 3600.0


def show_integrity(
    name: str | None, form: Format, timeout: float, status_table: Callable[[ClusterStatus], Group]
) -> int:
    """Check the cluster's data, and print the result below its status; returns the exit code."""
    from raycons.runtime.client.background import background
    from raycons.runtime.cluster.integrity_check import check_integrity
    from raycons.runtime.cluster.settings import check_seconds

    if click.get_current_context().get_parameter_source("timeout") is ParameterSource.DEFAULT:
        timeout = DEFAULT_TIMEOUT_S
    check_seconds("timeout", timeout)
    with connected(name) as cluster:
        status = cluster.status(timeout=CONNECT_TIMEOUT_S)
        report = background().run(check_integrity(status, timeout))
    emit(
        {**status.to_dict(), "verify": report},
        form,
        lambda: Group(status_table(status), Text(), integrity_table(report)),
    )
    return 0 if report.ok else 1


def integrity_table(report: IntegrityReport) -> Group:
    """The result of a check for a terminal."""
    table = Table(box=box.SIMPLE_HEAD, padding=(0, 1, 0, 0), pad_edge=False, show_edge=False)
    for column in ("id", "store", "comparison", "digest"):
        table.add_column(column, no_wrap=True)
    for one in report.members:
        table.add_row(
            str(one.id),
            Text(one.store, style="red" if one.id in report.damaged else ""),
            Text(one.comparison, style="red" if one.comparison == "disagrees" else ""),
            one.digest[:16],
        )
    read = sum(one.store in ("intact", "damaged") for one in report.members)
    compared = sum(one.comparison != "not compared" for one in report.members)
    states = "no states" if report.index is None else f"{compared} at index {report.index:,}"
    head = f"verify: read {read} of {len(report.members)} stores, and compared {states}"
    reasons = [f"replica {one.id}: {one.reason}" for one in report.members if one.reason]
    folders = [
        f"replica {one.id} has its store in {one.folder} on {one.hostname}"
        for one in report.members
        if one.folder and (one.id in report.damaged or one.comparison == "disagrees")
    ]
    advice = report.advice or ("Found no damage and no disagreement.",)
    return Group(Text(head), table, *map(Text, (*reasons, *folders, *advice)))
