"""The report in Markdown, for a pull request or a chat: the highlights and the tables."""

import textwrap
from collections.abc import Iterable, Iterator

from raycons.lab.report.analysis.differences import METHOD, differences
from raycons.lab.report.analysis.regressions import comparison, method_warnings
from raycons.lab.report.analysis.violations import violation_notes
from raycons.lab.report.content.conditions import caveats, distortions, hung_clients
from raycons.lab.report.content.latencies import latency_sections
from raycons.lab.report.content.overview import overview, swept
from raycons.lab.report.content.sections import sections
from raycons.lab.report.content.text import closing_sections, subtitle
from raycons.lab.report.elements.parts import ExperimentReport, Section, Table
from raycons.lab.report.first_screen.best_setups import answers
from raycons.lab.report.first_screen.headlines import describe_claim
from raycons.lab.report.first_screen.highlights import OTHERS, Card, highlights
from raycons.lab.report.first_screen.shared_setup import setup
from raycons.lab.report.loading import LoadedSuite


def summary(reading: LoadedSuite, before: LoadedSuite | None) -> str:
    """The whole text. The arguments are those of `page`."""
    warnings = [
        *violation_notes(reading.results),
        *hung_clients(reading.results),
        *distortions(reading),
        *(method_warnings(before, reading) if before else ()),
    ]
    lines = [
        "# raycons benchmark report",
        "",
        _escape_markdown(subtitle(reading)),
        *(f"\n> **Warning.** {_paragraph(one)}" for one in warnings),
        *(f"\n{_escape_markdown(note)}" for note in caveats(reading)),
        *_ranking(reading),
        *_highlights(reading),
        *_sections(setup(reading)),
    ]
    if axes := swept(reading):
        lines += ["", "## Axes", "", *_bullets(axes)]
    lines += _sections(overview(reading))
    if found := differences(reading):
        lines += ["", "## Differences", ""]
        for change, effects in found:
            lines.append(f"- **{_escape_markdown(change)}**")
            lines += [f"  - {_escape_markdown(effect)}" for effect in effects]
        lines += ["", METHOD]
    if reading.problems:
        lines += ["", "Some results could not be read:", "", *_bullets(reading.problems)]
    parts = [
        *([comparison(before, reading)] if before else ()),
        *(it for it in latency_sections(reading) if it.tables),
        *sections(reading),
        *closing_sections(reading),
    ]
    return "\n".join([*lines, *_sections(parts)]) + "\n"


def experiments_summary(report: ExperimentReport) -> str:
    """The text for saved experiments."""
    problems = (f"\n> **Warning.** {_escape_markdown(one)}" for one in report.problems)
    return "\n".join([f"# {report.title}", *problems, *_sections(report.sections)]) + "\n"


def _ranking(reading: LoadedSuite) -> Iterator[str]:
    for number, answer in enumerate(answers(reading)):
        yield from () if number else ("", "## Ranking")
        yield from ("", _escape_markdown(answer.sentence), "", *_table(answer.best))


def _highlights(reading: LoadedSuite) -> Iterator[str]:
    found = highlights(reading)
    if found.cards or found.others or reading.claims:
        yield from ("", "## Highlights", "")
    for card in (*found.cards, *([Card(OTHERS, found.others)] if found.others else ())):
        yield f"- {_escape_markdown(card.name)}"
        for figure, words in card.figures:
            yield f"  - **{_escape_markdown(figure)}** {_escape_markdown(words)}"
    yield from _bullets(map(describe_claim, reading.claims))
    yield from ("", _escape_markdown(found.note))


def _sections(parts: list[Section]) -> Iterator[str]:
    for part in parts:
        yield from ("", f"## {_escape_markdown(part.title)}")
        for words in part.words:
            yield from ("", _paragraph(words))
        for table in part.tables:
            yield from ("", *_table(table))


def _table(table: Table) -> Iterator[str]:
    yield f"{_escape_markdown(table.caption)}:"
    yield ""
    yield f"| {' | '.join(map(_escape_markdown, table.heads))} |"
    yield f"|{'---|' * len(table.heads)}"
    for row in table.rows:
        yield f"| {' | '.join(map(_escape_markdown, row))} |"


def _bullets(items: Iterable[str]) -> Iterator[str]:
    return (f"- {_escape_markdown(item)}" for item in items)


def _paragraph(words: str) -> str:
    """The first line as text, and further ones as a block of code."""
    first, _, details = words.partition("\n")
    code = textwrap.indent(details, "    ")
    return _escape_markdown(first) + (f"\n\n{code}" if details else "")


def _escape_markdown(words: str) -> str:
    """Text on one line, without characters that Markdown interprets."""
    line = " ".join(words.split())
    for sign in "\\`*_[]<>|":
        line = line.replace(sign, f"\\{sign}")
    return line
