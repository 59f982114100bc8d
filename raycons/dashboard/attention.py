"""Decides what needs attention."""

from collections.abc import Iterable, Iterator

from raycons.dashboard.documents import (
    BatchRow,
    Level,
    Member,
    Problem,
    QueueRow,
)
from raycons.dashboard.formatting import counted, duration, url

MAX_OF_A_KIND = 5
ARCHIVE_LAG_S = 10.0  # it is usually below 2
IDLE_S = 10.0  # a queue whose free items nobody has taken for so long has no workers


def of_members(members: Iterable[Member], notes: Iterable[str]) -> Iterator[Problem]:
    """The members that do not serve, and what the supervisor does or waits for."""
    for each in members:
        text = ""
        if each.state != "serving":
            text = f"is {each.state}: {each.reason}" if each.reason else f"is {each.state}"
        elif each.isolated:
            text = "is isolated by an injected fault"
        if text:
            yield Problem(
                level="error", kind="member", subject=str(each.id), text=text, url=url("consensus")
            )
    for note in notes:
        yield Problem(level="warning", kind="cluster", subject="", text=note, url=url("consensus"))


def of_archive(state: str, lag_s: float, max_lag_s: float, cause: str) -> list[Problem]:
    """An archive that lags, or that another cluster has claimed; see `raycons.ArchiveStatus`."""
    if state == "superseded":
        text = "was claimed by another cluster, so this one has stopped permanently"
    elif lag_s >= ARCHIVE_LAG_S:
        writes = "are refused" if lag_s > max_lag_s else f"stop at {duration(max_lag_s)}"
        text = f"is {duration(lag_s)} behind, and writes {writes}{cause and ': '}{cause}"
    else:
        return []
    level: Level = "error" if state == "superseded" or lag_s > max_lag_s else "warning"
    return [
        Problem(
            level=level,
            kind="archive",
            subject="",
            text=f"The archive {text}",
            url=url("consensus"),
        )
    ]


def of_batches(batches: Iterable[BatchRow]) -> list[Problem]:
    """Failed units, batches that cannot run, attempts that are repeated, and stragglers."""
    found = []
    for each in batches:
        name, link = each.name, url("batch", name=each.name)
        if each.failed:
            text = f"has {counted(each.failed, f'failed {each.noun}')}"
            found.append(Problem(level="error", kind="batch", subject=name, text=text, url=link))
        if each.blocked_reason:
            text = f"is blocked: {each.blocked_reason}"
            found.append(Problem(level="error", kind="batch", subject=name, text=text, url=link))
        elif each.retries:
            text = _of_retries(each)
            found.append(Problem(level="warning", kind="batch", subject=name, text=text, url=link))
        if each.straggler:
            text = f"has a straggler: {each.straggler}"
            found.append(Problem(level="warning", kind="batch", subject=name, text=text, url=link))
    return _first(errors_first(found), "more jobs need attention", url("batches"))


def of_failed_queues(queues: Iterable[QueueRow]) -> list[Problem]:
    """Dead letters."""
    found = [
        Problem(
            level="error",
            kind="queue",
            subject=each.name,
            text=f"has {counted(each.failed, 'failed item')}",
            url=url("queue", name=each.name),
        )
        for each in queues
    ]
    return _first(found, "more queues have failed items", url("queues", only="failed"))


def of_idle_queues(queues: Iterable[QueueRow]) -> list[Problem]:
    """Queues whose items nobody takes, unless they are paused."""
    found = [
        Problem(
            level="warning",
            kind="queue",
            subject=each.name,
            text=f"has {counted(each.free, 'item')}, and no worker for {duration(each.idle_s)}",
            url=url("queue", name=each.name),
        )
        for each in queues
        if lacks_workers(each)
    ]
    return _first(found, "more queues have no worker", url("queues", only="idle"))


def of_retrying_queues(queues: Iterable[QueueRow]) -> list[Problem]:
    """Queues whose attempts fail, and will be tried again."""
    found = [
        Problem(
            level="warning",
            kind="queue",
            subject=each.name,
            text=_of_retries(each),
            url=url("queue", name=each.name),
        )
        for each in queues
        if each.retries
    ]
    return _first(found, "more queues are retrying items", url("queues", only="retrying"))


def _of_retries(row: BatchRow | QueueRow) -> str:
    text = f"has had {counted(row.retries, 'retry', 'retries')} in the last minute"
    if not row.retry_errors:
        return text
    return f"{text}{', most often' if row.retry_errors[1:] else ''}: {row.retry_errors[0].error}"


def lacks_workers(queue: QueueRow) -> bool:
    """Whether a queue has free items that nobody takes."""
    return not queue.paused and (queue.idle_s or 0.0) >= IDLE_S


def _first(found: list[Problem], more: str, link: str) -> list[Problem]:
    if len(found) <= MAX_OF_A_KIND:
        return found
    rest = found[MAX_OF_A_KIND]
    last = Problem(level=rest.level, kind=rest.kind, subject="", text=more, url=link)
    return [*found[:MAX_OF_A_KIND], last]


def errors_first(problems: Iterable[Problem]) -> list[Problem]:
    """The errors and then the warnings, each in their order."""
    return sorted(problems, key=lambda each: each.level != "error")
