"""Draws each member's log as a row of entries that are colored by term, as in the Raft paper."""

from collections.abc import Iterator, Mapping

from raycons.charts import markup
from raycons.charts.events import term_noun
from raycons.charts.style import LIGHT
from raycons.consensus.quorum import Index, ReplicaId
from raycons.lab.experiments.contract import MemberLog
from raycons.runtime.member.monitoring.message_text import format_term
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.trace.time_scale import percent
from raycons.trace.timeline import heading

COLUMN = 38  # pixels, at least
HEAD, ROW, CELL = 42, 28, 23  # pixels
NAMES, NAMES_WITH_ROLES = 34, 100  # pixels


def height(logs: Mapping[ReplicaId, MemberLog]) -> int:
    """The height of the grid, in pixels."""
    return HEAD + ROW * len(logs) + 4


def columns(
    logs: Mapping[ReplicaId, MemberLog], lost: Index = 0, limit: int = 20
) -> list[Index | None]:
    """The indexes to show; None stands for omitted ones.

    Long logs are reduced to the places where a term, a log or its committed part ends. If those are
    too many, the ones nearest to the `lost` entry stay, or else the newest.

    >>> columns({1: MemberLog({index: 1 + index // 50 for index in range(1, 91)}, commit=88)})
    [1, None, 49, 50, None, 88, None, 90]
    """
    wanted = {index for log in logs.values() for index in log.terms}
    if len(_with_gaps(wanted)) > limit:
        wanted = {
            index
            for terms, commit in logs.values()
            for index, term in terms.items()
            if index in (commit, lost) or not terms.get(index - 1) == term == terms.get(index + 1)
        }
    center = lost or max(wanted)
    nearest = sorted(wanted, key=lambda index: abs(index - center))[:limit]
    while len(_with_gaps(set(nearest))) > limit:
        nearest.pop()
    return _with_gaps(set(nearest))


def _with_gaps(indexes: set[Index]) -> list[Index | None]:
    shown: list[Index | None] = []
    for index in sorted(indexes):
        shown += [index] if index == 1 or index - 1 in indexes else [None, index]
    return shown


def draw(
    logs: Mapping[ReplicaId, MemberLog], roles: Mapping[str, str], lost: Index, top: int, room: int
) -> Iterator[str]:
    """The grid, with a frame around the index of a `lost` entry. `room` is its width in pixels."""
    names = NAMES_WITH_ROLES if roles else NAMES
    count = (room - names) // COLUMN
    shown = columns(logs, lost, count)
    terms = sorted({term for log in logs.values() for term in log.terms.values()})
    noun = term_noun(*map(format_term, terms))
    bar = "a bar marks the commit index" if room > 400 else "bar: committed"
    yield heading("logs", f"each entry shows its {noun}; {bar}", top + 16)
    margin = names / room
    width = (0.99 - margin) / count
    rows = {id: top + HEAD + ROW * place for place, id in enumerate(logs)}
    for id, y in rows.items():
        yield heading(member_label(id), roles.get(member_label(id), ""), y + 16)
    for column, index in enumerate(shown):
        left = margin + column * width
        x, length, middle = percent(left), percent(0.92 * width), percent(left + 0.46 * width)
        yield markup.text("soft", middle, top + HEAD - 6, str(index or "…"), text_anchor="middle")
        if index is None:
            continue
        for id, y in rows.items():
            log = logs[id]
            if (term := log.terms.get(index)) is None:
                continue
            color = LIGHT[terms.index(term) % len(LIGHT)]
            cell = markup.rect("", x, y, length, CELL, fill=color, stroke=color)
            label = markup.text("", middle, y + 16, format_term(term), text_anchor="middle")
            yield markup.group("committed" if index <= log.commit else "uncommitted", cell, label)
            if index == log.commit:
                edge = percent(left + 0.96 * width)
                yield markup.line("now", edge, y - 2, edge, y + CELL + 2)
        if index == lost:
            yield markup.rect("cut", x, top + HEAD - 19, length, ROW * len(logs) + 19)
