"""The report as one HTML file without scripts and external resources."""

import base64
import html
import re
from collections.abc import Iterator, Sequence
from itertools import chain

from raycons.charts.saving import data_uri
from raycons.lab.bench.suite.records import (
    NEVER_RECOVERED,
    NO_LEADER,
    NO_PROGRESS,
    NO_QUORUM,
    NO_SUCH_OPERATION,
)
from raycons.lab.report.analysis.differences import METHOD, differences
from raycons.lab.report.analysis.noise import Significance
from raycons.lab.report.analysis.regressions import (
    changes,
    comparison,
    method_warnings,
    summarize_changes,
)
from raycons.lab.report.analysis.violations import MARK, violation_notes
from raycons.lab.report.content.conditions import caveats, distortions, hung_clients
from raycons.lab.report.content.latencies import breakdown_sections, latency_sections
from raycons.lab.report.content.overview import overview, swept
from raycons.lab.report.content.sections import failures_table, sections
from raycons.lab.report.content.text import closing_sections, subtitle
from raycons.lab.report.elements.formatting import FEW_SAMPLES, sentences
from raycons.lab.report.elements.parts import ExperimentReport, Picture, Section, Table
from raycons.lab.report.elements.standalone import standalone_svg
from raycons.lab.report.first_screen.best_setups import answers
from raycons.lab.report.first_screen.headlines import describe_claim
from raycons.lab.report.first_screen.highlights import OTHERS, Card, highlights
from raycons.lab.report.first_screen.shared_setup import setup, shared_text
from raycons.lab.report.loading import LoadedSuite
from raycons.lab.report.output.archive import Archive
from raycons.lab.report.output.style import MAX_COLUMNS, STYLE
from raycons.util.formatting import counted, html_table

# Prevents loading anything, even by mistake.
CONTENT_SECURITY_POLICY = "default-src 'none'; style-src 'unsafe-inline'; img-src data:"
MAX_OPEN_CHARTS = 6  # on a page; the rest are collapsed at first
MAX_EXPANDED_ROWS = 16  # longer tables are collapsed at first
MAX_NARROW_COLUMNS = 3  # a table with more columns does not fit beside a picture
NUMERIC = re.compile(
    r"(≥ )?[-+]?[\d.,]+( \w+)?( \(.*\)| %| to \d+)?( at \S+/s)?( \(.*\))?"
    f"|failed|no rate|not measured|{FEW_SAMPLES}|"
)
OUTCOMES = (NEVER_RECOVERED, NO_LEADER, NO_PROGRESS, NO_QUORUM, NO_SUCH_OPERATION)
BROKEN = "Some protocols gave wrong results:"
DETAIL = re.compile(r"\(.*?\)|at \S+/s")  # of a number: its range, its rate, and a remark


class _Charts:
    """Lays out the charts of one page, of which only the first few are open."""

    def __init__(self, shared: str = "") -> None:
        self._shared = shared  # the setup, which a downloaded chart must state
        self.room = MAX_OPEN_CHARTS

    def pictures(self, pictures: Sequence[Picture]) -> Iterator[str]:
        return self._folded([_picture(picture, self._shared) for picture in pictures])

    def images(self, pictures: Sequence[Picture]) -> Iterator[str]:
        return self._folded([*map(_image, pictures)])

    def _folded(self, figures: Sequence[str]) -> Iterator[str]:
        shown, rest = figures[: self.room], figures[self.room :]
        self.room -= len(shown)
        yield from shown
        if rest:
            title = f"{'More charts' if shown else 'Charts'} ({len(rest)})"
            yield f'<details class="wide"><summary>{title}</summary><div class="parts">'
            yield from (*rest, "</div></details>")


def page(
    reading: LoadedSuite,
    before: LoadedSuite | None,
    pictures: Sequence[Picture],
    rows: str,
    archive: Archive,
) -> str:
    """The whole page.

    Args:
        reading: what to report, which is `labeled`.
        before: another run to compare with, which is `weighted`.
        pictures: complete SVG documents, to show below the first charts.
        rows: the results as CSV, to download from the page.
        archive: the raw data, likewise.
    """
    parts = [
        *([comparison(before, reading)] if before else ()),
        *breakdown_sections(reading),
        *latency_sections(reading),
        *sections(reading),
        *closing_sections(reading),
    ]
    charts = _Charts(shared_text(reading))
    links = [(part.anchor, part.title) for part in parts] + [("data", "Raw data")]
    body = [
        *_opening(reading, before, pictures, charts),
        '<nav aria-label="Contents"><ul>',
        *(f'<li><a href="#{anchor}">{_escape(words)}</a></li>' for anchor, words in links),
        "</ul></nav>",
        *(line for part in parts for line in _section(part, charts)),
        *_data(reading, rows, archive),
    ]
    return _document("raycons benchmark report", subtitle(reading), "results", body)


def experiments_page(report: ExperimentReport, source: str) -> str:
    """The page of the saved experiments in `source`."""
    body = [
        *_problems(BROKEN, report.violations),
        *_problems("Some files could not be read:", report.problems),
    ]
    charts = _Charts()
    for part in report.sections:
        body += _section(part._replace(pictures=()), charts, images=part.pictures)
    return _document(report.title, source, report.sections[0].anchor, body)


def _document(title: str, below_title: str, first_anchor: str, body: Sequence[str]) -> str:
    return "\n".join(
        [
            '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">',
            f'<meta http-equiv="Content-Security-Policy" content="{CONTENT_SECURITY_POLICY}">',
            '<meta name="viewport" content="width=device-width, initial-scale=1">',
            f"<title>{title}</title>\n<style>{STYLE}</style>\n</head>\n<body>",
            f'<a class="skip" href="#{first_anchor}">Skip to the results</a>',
            f'<header><h1>{title}</h1><p class="soft">{_escape(below_title)}</p></header>',
            "<main>",
            *body,
            "</main>\n<footer>Written by <code>raycons report</code>.</footer>\n</body>\n</html>\n",
        ]
    )


def notebook_view(reading: LoadedSuite) -> str:
    """The ranking, the highlights, the comparison and the latencies of a labeled run."""
    charts = _Charts(shared_text(reading))
    shown = chain(breakdown_sections(reading), latency_sections(reading))
    parts = (_section(part, charts) for part in shown)
    body = "\n".join(chain(_opening(reading, None, (), charts), *parts))
    document = f"<!doctype html><style>{STYLE}</style><main>{body}</main>"
    return framed(document, excerpt(reading, None))


def framed(document: str, substitute: str) -> str:
    """Embed a page in a notebook, without mixing their styles.

    An untrusted notebook loses the frame, and with it the rule that hides the `substitute`.
    """
    # Otherwise a link to a section would load the notebook itself into the frame.
    document = document.replace('href="#', 'href="about:srcdoc#')
    return (
        f'<iframe title="raycons benchmark report" srcdoc="{html.escape(document)}"'
        ' style="width: 100%; height: 900px; border: 0; resize: vertical"></iframe>'
        "<style>iframe ~ .raycons-excerpt { display: none }</style>"
        f'<div class="raycons-excerpt">{substitute}</div>'
    )


def excerpt(reading: LoadedSuite, before: LoadedSuite | None) -> str:
    """The first chart and the main table, in the HTML that an untrusted notebook keeps."""
    found, parts = answers(reading), [*overview(reading)] or sections(reading)
    pictures = [
        *(answer.picture for answer in found if before is None),
        *highlights(reading, before).pictures,
        *(it for part in parts for it in part.pictures),
    ]
    lines = [*violation_notes(reading.results), *distortions(reading), *_failures(reading)]
    lines += hung_clients(reading.results)
    lines += (answer.sentence for answer in found)
    lines += filter(None, [*caveats(reading), shared_text(reading)])
    if before is not None:
        lines.append(summarize_changes(changes(before.results, reading.results)))
    shown = [*map(_paragraph, lines)]
    for picture in pictures[:1]:
        address = data_uri(standalone_svg(picture))
        shown.append(f'<img src="{address}" alt="{_escape(picture.title)}">')
    tables = [*(it.best for it in found), *(it for part in parts for it in part.tables)]
    shown += (html_table(it.caption, it.heads, it.rows) for it in tables[:1])
    return "".join(shown)


def _failures(reading: LoadedSuite) -> list[str]:
    return failures_table([result for result in reading.results if not result.absent])


def _opening(
    reading: LoadedSuite, before: LoadedSuite | None, pictures: Sequence[Picture], charts: _Charts
) -> Iterator[str]:
    for warning in (*distortions(reading), *(method_warnings(before, reading) if before else ())):
        yield f'<div class="problems"><strong>Warning.</strong> {_with_details(warning)}</div>'
    yield from _problems(BROKEN, violation_notes(reading.results))
    yield from _problems("Some cases failed:", _failures(reading))
    yield from _problems("Some clients hung or failed:", hung_clients(reading.results))
    yield from _problems("Some results could not be read:", reading.problems)
    yield from _problems(
        "Some checks failed:", [claim.claim for claim in reading.claims if not claim.holds]
    )
    yield from (f'<p class="note caveat">{_escape(note)}</p>' for note in caveats(reading))
    yield '<div id="results" tabindex="-1">'
    yield from _ranking(reading, charts)
    yield from _highlights(reading, before, pictures, charts)
    yield "</div>"
    yield from (line for part in setup(reading) for line in _section(part, charts))
    if axes := swept(reading):
        yield '<h2 id="axes">Axes</h2><ul>'
        yield from (f"<li>{_escape(axis)}</li>" for axis in axes)
        yield "</ul>"
    yield from (line for part in overview(reading) for line in _section(part, charts))
    yield from _differences(reading)


def _problems(title: str, problems: Sequence[str]) -> Iterator[str]:
    if problems:
        yield f'<div class="problems"><strong>{title}</strong><ul>'
        yield from (f"<li>{_with_details(problem)}</li>" for problem in problems)
        yield "</ul></div>"


def _ranking(reading: LoadedSuite, charts: _Charts) -> Iterator[str]:
    """The first workload is open. The others show only their sentences."""
    if not (found := answers(reading)):
        return
    yield '<section id="ranking" aria-labelledby="ranking-title">'
    yield '<h2 id="ranking-title">Ranking</h2>'
    for number, (sentence, best, picture, whole) in enumerate(found):
        words = _marked(sentence)
        yield f"<details><summary>{words}</summary>" if number else f"<p>{words}</p>"
        yield f'<div class="parts">{_table(best, has_gap=True)}'
        # A chart in a collapsed workload does not count as open.
        yield from (_Charts(shared_text(reading)) if number else charts).pictures([picture])
        yield f"{_table(whole, has_gap=False, is_folded=True) if whole else ''}</div>"
        yield "</details>" * bool(number)
    yield "</section>"


def _highlights(
    reading: LoadedSuite, before: LoadedSuite | None, pictures: Sequence[Picture], charts: _Charts
) -> Iterator[str]:
    cards, first_charts, figures, note = highlights(reading, before)
    yield '<section id="highlights" aria-label="Highlights">'
    if cards or first_charts:  # otherwise, the ranking has said it all
        yield "<h2>Highlights</h2>"
    if before is not None:
        found = changes(before.results, reading.results)
        yield f"<p><strong>{_escape(summarize_changes(found))}</strong>"
        if any(one.judgement in (Significance.BETTER, Significance.WORSE) for one in found):
            yield ' <a href="#against">Which?</a>'
        yield "</p>"
    yield from ('<div class="cards">', *map(_card, cards), "</div>")
    if first_charts:
        yield from ('<div class="parts">', *charts.pictures(first_charts), "</div>")
    if reading.claims:
        yield '<ul class="claims">'
        for claim in reading.claims:
            kind = "holds" if claim.holds else "broken"
            yield f'<li class="{kind}">{_escape(describe_claim(claim))}</li>'
        yield "</ul>"
    yield from charts.images(pictures)
    if figures:
        yield from ('<div class="cards">', _card(Card(OTHERS, figures)), "</div>")
    yield f'<p class="note">{_escape(note)}</p></section>'


def _card(card: Card) -> str:
    lines = (f"<p><b>{_marked(one.figure)}</b> {_escape(one.words)}</p>" for one in card.figures)
    text = f"<div><h3>{_marked(card.name)}</h3>{''.join(lines)}</div>"
    return re.sub(r"(?<=\d) (?=m?s\b)", "&nbsp;", text)  # a number stays with its unit


def _differences(reading: LoadedSuite) -> Iterator[str]:
    if lines := differences(reading):
        yield '<h2 id="differences">Differences</h2>'
        yield '<ul class="differences">'
        for change, effects in lines:
            yield f"<li><strong>{_marked(change)}</strong>"
            yield from (f"<div>{_escape(effect)}</div>" for effect in effects)
            yield "</li>"
        yield f'</ul><p class="note">{METHOD}</p>'


def _section(section: Section, charts: _Charts, images: Sequence[Picture] = ()) -> Iterator[str]:
    anchor = section.anchor
    yield f'<section id="{anchor}" aria-labelledby="{anchor}-title">'
    yield f'<h2 id="{anchor}-title">{_marked(section.title)}</h2>'
    yield from (_table(table, has_gap=False) for table in section.tables if table.leads)
    yield from map(_paragraph, section.words)
    yield from charts.images(images)
    if section.pictures or section.tables:
        yield '<div class="parts">'
        has_gap = len(section.pictures) % 2 == 1 and len(section.pictures) <= charts.room
        yield from charts.pictures(section.pictures)
        yield from (_table(table, has_gap=has_gap) for table in section.tables if not table.leads)
        yield "</div>"
    yield "</section>"


def _picture(picture: Picture, shared: str) -> str:
    """A chart. Its download leaves the page, so it also states the `shared` setup."""
    keys = "".join(f"<li>{key.mark}<span>{_marked(key.name)}</span></li>" for key in picture.legend)
    alone = picture._replace(note=sentences(picture.note, shared))
    legend = f'<ul class="legend">{keys}</ul>' if keys else ""
    return _figure(picture, picture.svg + legend, data_uri(standalone_svg(alone)))


def _image(picture: Picture) -> str:
    """A complete SVG document, as an image, so that its style and the page's stay apart."""
    address = data_uri(picture.svg)
    return _figure(picture, f'<img src="{address}" alt="{_escape(picture.title)}">', address)


def _figure(picture: Picture, content: str, address: str) -> str:
    note = f'<p class="note">{_escape(picture.note)}</p>' if picture.note else ""
    name = re.sub(r"\W+", "-", picture.title.lower()).strip("-")
    download = (
        f'<a download="{name}.svg" aria-label="Download SVG: {_escape(picture.title)}"'
        f' href="{address}">Download SVG</a>'
    )
    caption = f"{download}<h3>{_marked(picture.title)}</h3>{note}"
    return f"<figure><figcaption>{caption}</figcaption>{content}</figure>"


def _table(table: Table, *, has_gap: bool, is_folded: bool = False) -> str:
    """A collapsible table; `has_gap` is true if there is room beside the last picture."""
    columns = zip(*table.rows, strict=True)
    kinds = ["" if all(map(_is_figure, cells)) else ' class="words"' for cells in columns]
    heads = "".join(
        f'<th scope="col"{kind}>{_escape(head)}</th>'
        for head, kind in zip(table.heads, kinds, strict=True)
    )
    rows = "".join(f"<tr>{_row(row, table.heads, kinds)}</tr>\n" for row in table.rows)
    name, _, rest = table.caption.partition(":")
    note = f'<p class="note">{_escape(rest.strip())}</p>' if rest else ""
    wide = "" if has_gap and len(table.heads) <= MAX_NARROW_COLUMNS else ' class="wide"'
    is_open = not is_folded and len(table.rows) <= MAX_EXPANDED_ROWS * (1 + table.leads)
    layout = "matrix" if table.is_matrix else f"columns-{min(len(table.heads), MAX_COLUMNS)}"
    # Keyboard users scroll the focused element.
    return (
        f"<details{wide}{' open' if is_open else ''}>"
        f"<summary>{_escape(name)} ({counted(len(table.rows), 'row')})</summary>{note}"
        f'<div class="scroll" role="region" tabindex="0" aria-label="{_escape(name)}, table">'
        f'<table class="{layout}">'
        f"<thead><tr>{heads}</tr></thead>\n<tbody>{rows}</tbody></table>"
        "</div></details>"
    )


def _is_figure(cell: str) -> bool:
    return cell in OUTCOMES or bool(NUMERIC.fullmatch(cell))


def _row(cells: Sequence[str], heads: Sequence[str], kinds: Sequence[str]) -> str:
    parts = [f'<th scope="row">{_marked(cells[0])}</th>']
    for cell, head, kind in zip(cells[1:], heads[1:], kinds[1:], strict=True):
        text = _escape(cell) if kind else DETAIL.sub(_detail, _marked(cell))
        parts.append(f'<td{kind} data-head="{_escape(head)}">{text}</td>')
    return "".join(parts)


def _detail(match: re.Match[str]) -> str:
    kind = ' class="remark"' * match[0].startswith(("(uneven", "(at a"))
    return f"<small{kind}>{match[0]}</small>"


def _data(reading: LoadedSuite, rows: str, archive: Archive) -> Iterator[str]:
    name = f"{reading.path.resolve().name}.zip"
    content = base64.b64encode(archive.content).decode()
    yield '<section id="data" aria-labelledby="data-title"><h2 id="data-title">Raw data</h2>'
    rows = base64.b64encode(rows.encode()).decode()
    yield (
        f'<p><a download="results.csv" href="data:text/csv;base64,{rows}">Download results.csv</a>:'
        " one row per case and round, including the metrics that the tables omit.</p>"
    )
    yield (
        f'<p><a download="{_escape(name)}" href="data:application/zip;base64,{content}">Download '
        f"{_escape(name)}</a> ({len(archive.content) / 1024:,.0f} KiB): every round of every case "
        "as JSON, and samples as numpy arrays. Unpack it to use it with <code>raycons "
        "report</code>.</p>"
    )
    if cases := {file.stem for file in archive.left_out}:
        yield (
            f"<p>The samples of {len(cases)} cases are too large for this page. They "
            f"are in <code>{_escape(str(reading.path.resolve()))}</code> on the host "
            "that ran the benchmark.</p>"
        )
    yield "</section>"


def _paragraph(words: str) -> str:
    first, _, details = words.partition("\n")
    return f"<p>{_escape(first)}</p>{_preformatted(details)}"


def _with_details(words: str) -> str:
    first, _, details = words.partition("\n")
    return _escape(first) + _preformatted(details)


def _preformatted(text: str) -> str:
    lines = "\n".join(map(_escape, text.splitlines()))
    return f'<pre tabindex="0">{lines}</pre>' if text else ""


def _marked(words: str) -> str:
    """Escaped text, in which an outcome or the mark of a broken protocol stands out."""
    if words in OUTCOMES:
        return f'<span class="bad">{words}</span>'
    return MARK.sub(r'<span class="bad">\g<0></span>', _escape(words))


def _escape(words: str) -> str:
    return html.escape("".join(letter for letter in words if letter.isprintable()))
