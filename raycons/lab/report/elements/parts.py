"""The parts of a report, before they become HTML or Markdown."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from raycons.charts.plot import Line, Style, styles


class LegendEntry(NamedTuple):
    """An entry of a legend: a name, and the SVG of its line."""

    name: str
    mark: str


def legend_of(lines: Sequence[Line], mark: Callable[[Style], str]) -> list[LegendEntry]:
    """An entry for each line of a plot, with the sample that `mark` draws of its style."""
    return [LegendEntry(it.name, mark(look)) for it, look in zip(lines, styles(lines), strict=True)]


class Picture(NamedTuple):
    """An SVG with its title, legend and note."""

    title: str
    svg: str
    legend: Sequence[LegendEntry] = ()
    note: str = ""  # the common circumstances of its results


class Table(NamedTuple):
    """A table of plain text; the first cell of each row is its name."""

    caption: str
    heads: Sequence[str]
    rows: Sequence[Sequence[str]]
    leads: bool = False  # it opens its section, and is collapsed only if it is very long
    is_matrix: bool = False  # its rows and columns stay as they are, however narrow the page is

    def with_column(self, head: str, cells: Sequence[str]) -> Table:
        """Append a column, unless all its cells are empty."""
        if not any(cells):
            return self
        rows = [[*row, cell] for row, cell in zip(self.rows, cells, strict=True)]
        return self._replace(heads=[*self.heads, head], rows=rows)


class Section(NamedTuple):
    """A part of the report with its own heading."""

    anchor: str
    title: str
    words: Sequence[str]  # paragraphs
    pictures: Sequence[Picture] = ()
    tables: Sequence[Table] = ()


class ExperimentReport(NamedTuple):
    """The content of a report on saved experiments."""

    sections: list[Section]  # one for each experiment; its pictures are complete SVG documents
    violations: list[str]
    problems: list[str]  # the files that are unreadable
    title: str = "raycons experiment report"
