"""Errors of SQL statements after which the whole transaction can be run again.

Each database library has its own exceptions for these. A program may catch those, or catch
`errors.Conflict`, which also covers conflicts that are found at the commit. So the exception that
leaves the `with` block is an instance of both classes.
"""

from typing import Any

from raycons import errors

# Serialization failures and deadlocks; a lock that was not free within `lock_timeout`.
CONFLICTS = ("40", "55P03")


def sqlstate_of(error: BaseException) -> str:
    """PostgreSQL's code for an error of psycopg, or of SQLAlchemy or Django, which wrap those."""
    # Any other exception with such a cause is the program's own answer to it.
    of_django = type(error).__module__.startswith("django.db")
    inside = error.__cause__ if of_django else getattr(error, "orig", None)
    for each in (error, inside):
        code = getattr(each, "sqlstate", None) or getattr(each, "pgcode", None)
        if isinstance(code, str):
            return code
    return ""


def conflict_of(error: BaseException) -> errors.Conflict | None:
    """The error as a Conflict that is also of its own class; None if it means something else."""
    if isinstance(error, errors.RayconsError) or not sqlstate_of(error).startswith(CONFLICTS):
        return None
    kind = _conflict_subclass(type(error))
    conflict = kind.__new__(kind, *error.args)  # the constructors of clients need other arguments
    in_c = hasattr(error, "pgcode")  # psycopg2 has no dictionary of it, and must not get one
    state: Any = error.__reduce__()[2] if in_c else error.__dict__
    conflict.__setstate__(state)
    conflict.__cause__ = error
    return conflict


def _conflict_subclass(kind: type[BaseException]) -> type[errors.Conflict]:
    def reduce(self: errors.Conflict) -> tuple[Any, ...]:
        return conflict_of, (self.__cause__,)

    named = {"__module__": errors.__name__, "__doc__": kind.__doc__, "__reduce__": reduce}
    return type("Conflict", (errors.Conflict, kind), named)
