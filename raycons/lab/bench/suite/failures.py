"""Explains in a sentence why a case failed."""

from raycons.errors import RayconsError

# Members refuse with a code, and some exceptions have no message.
SENTENCES = {
    "change-in-progress": "the leader refused to hand over leadership, because it was still"
    " completing its election or a membership change",
    "configuration-changed": "the cluster's members changed during the measurement",
    "no-such-member": "a member left the cluster during the measurement",
    "TimeoutError": "a step of the measurement timed out, perhaps because the host was busy",
}


def failure_reason(error: BaseException) -> str:
    """The reason why a case has no more rounds, in one line."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    name, text = type(error).__name__, " ".join(str(error).split())
    if not text:
        return explain(name)
    return explain(text) if isinstance(error, RayconsError) else f"{name}: {text}"


def explain(problem: str) -> str:
    """Turn a bare code into a sentence, and leave a sentence as it is.

    >>> explain("overloaded")
    "the measurement stopped with the error 'overloaded'; run it again to retry this case"
    """
    if not problem or " " in problem:
        return problem
    sentence = SENTENCES.get(problem, f"the measurement stopped with the error {problem!r}")
    return f"{sentence}; run it again to retry this case"
