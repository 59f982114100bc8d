"""The replicated class of a cluster, which can stop while all members serve."""

from raycons.dashboard.documents import Problem, ReplicatedClass
from raycons.dashboard.formatting import url
from raycons.runtime.cluster.objects import ObjectStatus
from raycons.runtime.cluster.status import ClusterStatus


def class_of(status: ClusterStatus) -> ReplicatedClass | None:
    """Its name and version, as in `raycons status`; None if the cluster has none."""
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
