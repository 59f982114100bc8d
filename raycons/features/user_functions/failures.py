"""What an error of the user's function means, also if a `TaskGroup` has wrapped it."""

from raycons.errors import GiveUp, RetryAfter


def causes(error: BaseException) -> list[BaseException]:
    """The errors in a group and in its groups; any other error by itself."""
    if isinstance(error, BaseExceptionGroup):
        return [cause for each in error.exceptions for cause in causes(each)]
    return [error]


def decisive(error: BaseException) -> BaseException:
    """The GiveUp or RetryAfter that decides what follows a group of errors; else `error`.

    One GiveUp is enough. RetryAfter beside another error does not count, or that error would never
    use up the attempts.

    >>> decisive(ExceptionGroup("", [RetryAfter(1), RetryAfter(30)]))
    RetryAfter(30.0)
    >>> decisive(ExceptionGroup("", [KeyError(), GiveUp("no such page")]))
    GiveUp('no such page')
    >>> decisive(ExceptionGroup("", [KeyError(), RetryAfter(1)]))
    ExceptionGroup('', [KeyError(), RetryAfter(1.0)])
    """
    found = causes(error)
    for cause in found:
        if isinstance(cause, GiveUp):
            return cause
    delays = [cause for cause in found if isinstance(cause, RetryAfter)]
    return max(delays, key=lambda each: each.seconds) if len(delays) == len(found) else error
