"""Decides what needs attention. A replicated class can stop while all members serve."""

from collections.abc import Iterable, Iterator

from raycons.dashboard.documents import BatchRow, Level, Member, Problem, QueueRow, ReplicatedClass
from raycons.dashboard.parameters import url
from raycons.runtime.cluster.objects import ObjectStatus
from raycons.runtime.cluster.status import ClusterStatus
from raycons.util.formatting import counted, format_span

MAX_OF_A_KIND = 5
ARCHIVE_LAG_S = 10.0  # it is usually below 2
IDLE_S = 10.0  # a queue whose free items nobody has taken for so long has no workers


def of_members(members: Iterable[Member], notes: Iterable[str]) -> Iterator[Problem]:
    """The members that do not serve, and what the supervisor does or waits for."""
    for each in members:
        if each.state != "serving":
            text = f"is {each.state}: {each.reason}" if each.reason else f"is {each.state}"
            yield Problem("error", "member", str(each.id), text, url("consensus"))
        elif each.isolated:
            text = "is isolated by an injected fault"
            yield Problem("error", "member", str(each.id), text, url("consensus"))
    for note in notes:
        yield Problem("warning", "cluster", "", note, url("consensus"))


def of_archive(state: str, lag_s: float, max_lag_s: float, cause: str) -> list[Problem]:
    """An archive that lags, or that another cluster has claimed; see `raycons.ArchiveStatus`."""
    if state == "superseded":
        text = "was claimed by another cluster, so this one has stopped permanently"
    elif lag_s >= ARCHIVE_LAG_S:
        writes = "are refused" if lag_s > max_lag_s else f"stop at {format_span(max_lag_s)}"
        text = f"is {format_span(lag_s)} behind, and writes {writes}{cause and ': '}{cause}"
    else:
        return []
    level: Level = "error" if state == "superseded" or lag_s > max_lag_s else "warning"
    return [Problem(level, "archive", "", f"The archive {text}", url("consensus"))]


def of_batches(batches: Iterable[BatchRow]) -> list[Problem]:
    """Failed units, batches that cannot run, attempts that are repeated, and stragglers."""
    found = [
        Problem(level, "batch", each.name, text, url("batch", name=each.name))
        for each in batches
        for level, text in _of_batch(each)
    ]
    return _first(errors_first(found), "more jobs need attention", url("batches"))


def _of_batch(batch: BatchRow) -> Iterator[tuple[Level, str]]:
    if batch.failed:
        yield "error", f"has {counted(batch.failed, f'failed {batch.noun}')}"
    if batch.blocked_reason:
        yield "error", f"is blocked: {batch.blocked_reason}"
    elif batch.retries:
        yield "warning", _of_retries(batch)
    if batch.straggler:
        yield "warning", f"has a straggler: {batch.straggler}"


def of_failed_queues(queues: Iterable[QueueRow]) -> list[Problem]:
    """Dead letters."""
    found = [_of_queue("error", it, f"has {counted(it.failed, 'failed item')}") for it in queues]
    return _first(found, "more queues have failed items", url("queues", only="failed"))


def of_idle_queues(queues: Iterable[QueueRow]) -> list[Problem]:
    """Queues whose items nobody takes, unless they are paused."""
    found = []
    for each in filter(lacks_workers, queues):
        text = f"has {counted(each.free, 'item')}, and no worker for {format_span(each.idle_s)}"
        found.append(_of_queue("warning", each, text))
    return _first(found, "more queues have no worker", url("queues", only="idle"))


def of_retrying_queues(queues: Iterable[QueueRow]) -> list[Problem]:
    """Queues whose attempts fail, and will be tried again."""
    found = [_of_queue("warning", each, _of_retries(each)) for each in queues if each.retries]
    return _first(found, "more queues are retrying items", url("queues", only="retrying"))


def _of_queue(level: Level, queue: QueueRow, text: str) -> Problem:
    return Problem(level, "queue", queue.name, text, url("queue", name=queue.name))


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
    return [*found[:MAX_OF_A_KIND], Problem(rest.level, rest.kind, "", more, link)]


def errors_first(problems: Iterable[Problem]) -> list[Problem]:
    """The errors and then the warnings, each in their order."""
    return sorted(problems, key=lambda each: each.level != "error")


def class_of(status: ClusterStatus) -> ReplicatedClass | None:
    """The name and version of the class, as in `raycons status`; None if the cluster has none."""
    copies = _copies(status)
    named = [each for each in copies if each.name]  # a copy that is being restored has no name
    if not (named or any(map(_stop_reasons, copies))):
        return None
    latest = max(named or copies, key=lambda each: each.last_call)
    stopped = sum(bool(_stop_reasons(each)) for each in copies)
    return ReplicatedClass(
        name=latest.name or "The class",
        version=latest.version,
        stopped=2 * stopped >= len(copies) or any(each.divergence for each in copies),
    )


def class_trouble(status: ClusterStatus) -> str:
    """A few words if the class takes no calls; otherwise ""."""
    found = class_of(status)
    return f"{found.name} has stopped" if found and found.stopped else ""


def class_problems(status: ClusterStatus) -> tuple[list[Problem], list[str]]:
    """The notes that say why copies of the class have stopped, as errors; and the other notes."""
    found = class_of(status)
    reasons = {reason for each in _copies(status) for reason in _stop_reasons(each)}
    grave = [note for note in status.notes if any(reason in note for reason in reasons)]
    problems = [
        Problem("error", "class", found.name, it, url("consensus")) for it in grave if found
    ]
    return problems, [note for note in status.notes if note not in grave]


def _copies(status: ClusterStatus) -> list[ObjectStatus]:
    return [each.state_machine for each in status.replicas if each.state_machine]


def _stop_reasons(copy: ObjectStatus) -> list[str]:
    """As the notes of the cluster word them."""
    call = f"stopped at call {copy.stopped_at}," if copy.stopped_at else ""
    return [*filter(None, (call, copy.divergence, copy.dormant))]
