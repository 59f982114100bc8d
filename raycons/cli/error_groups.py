"""Shows groups of errors, for `raycons job` and `raycons queue`."""

from collections.abc import Sequence

from rich.console import RenderableType
from rich.table import Table

from raycons.util.error_groups import ErrorGroup, example_of
from raycons.util.formatting import printable

MAX_LINES = 5  # of recent errors, for one batch or queue


def group_table(groups: Sequence[ErrorGroup], noun: str) -> RenderableType:
    """The groups of failed units, rows or items, which `noun` names."""
    if not groups:
        return f"no {noun}s have failed"
    caption = "list a group with --failed --group GROUP, or retry it with --retry --group GROUP"
    table = Table(caption=caption, caption_justify="left")
    table.add_column("group", no_wrap=True)
    table.add_column(f"{noun}s", justify="right")
    table.add_column("first error", overflow="fold")
    for each in groups:
        table.add_row(each.id, f"{each.count:,}", printable(example_of(each.error)))
    return table


def retry_lines(name: str, groups: Sequence[ErrorGroup]) -> list[str]:
    """The attempts of a batch or queue that will be tried again."""
    if not groups:
        return []
    total = f"{sum(each.count for each in groups):,}"
    return [
        f"{printable(name)}: retries in the last minute: {total}",
        *(f"  {each.count:>{len(total)},}  {printable(each.error)}" for each in groups[:MAX_LINES]),
    ]
