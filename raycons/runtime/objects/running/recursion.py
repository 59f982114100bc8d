"""Gives a method the same depth of recursion, however deep the member's own stack is.

A leader, a follower and a thread that replays the journal all call a method from other depths.
Without this, a recursive method could raise RecursionError in only some of them.
The limit counts only Python's frames; recursion in C ends when the thread's stack is full.
"""

import sys

_raised = 0  # the limit while a method runs
_depth = 0  # of the last call, which usually comes from the same place as the next


def raise_limit() -> int:
    """Add the present depth to the limit; returns the argument for `restore_limit`."""
    global _raised, _depth
    limit = sys.getrecursionlimit()
    if limit == _raised:  # by another thread, in a process that runs several experiments
        return 0
    try:
        frame, depth = sys._getframe(_depth), _depth
    except ValueError:
        frame, depth = sys._getframe(), 0
    while (outer := frame.f_back) is not None:
        frame, depth = outer, depth + 1
    _raised, _depth = limit + depth + 1 if limit < 2**30 else limit, depth
    sys.setrecursionlimit(_raised)
    return limit


def restore_limit(limit: int) -> None:
    """Undo `raise_limit`, unless a method has set a limit of its own."""
    global _raised
    if limit:
        if sys.getrecursionlimit() == _raised:
            sys.setrecursionlimit(limit)
        _raised = 0


def is_stack_overflow(error: BaseException) -> bool:
    """Whether the thread's stack was full, as opposed to the limit that is the same everywhere."""
    cause = error.__cause__ or error  # cloudpickle wraps it
    return isinstance(cause, RecursionError) and str(cause).startswith("Stack overflow")
