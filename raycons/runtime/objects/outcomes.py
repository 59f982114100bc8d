"""The caller's side of a call: encodes its arguments, and decodes its result or its exception."""

import contextlib
import pickle
import sys
from collections.abc import Iterator
from functools import partial
from itertools import chain
from traceback import walk_stack
from typing import Any

from raycons.errors import BadArgument, BadValueType, ResultGone
from raycons.runtime.objects.classes import GLOBAL, ClassTable, MissingClass
from raycons.runtime.objects.code.bundles import MemberClasses, dumps_for_members
from raycons.runtime.ray_internals.objects import received_classes
from raycons.runtime.serialization.classes import find_class
from raycons.runtime.serialization.origins import module_of
from raycons.runtime.serialization.round_trip import innermost_failing, raises
from raycons.runtime.state_machines.kv.objects import CallOutcome, Status
from raycons.runtime.user_code.by_value import PROTOCOL

_NO_CLASSES = MemberClasses()


class MemberTraceback(Exception):
    """The cause of an exception that a method has raised: its traceback on the member."""


class CallerClasses(ClassTable):
    """The classes for results: the caller's own, or else those of the bundles that were added."""

    file = ""  # of the main program that installed the class

    def find(self, key: str) -> type | None:
        module, _, name = key.partition(":")
        own = find_class(module, name, self.file)
        return own if isinstance(own, type) else _received(module, name) or super().find(key)


def _received(module: str, qualname: str) -> type | None:
    """A class that Ray has sent with a task's function, and that no module has.

    A notebook may have sent several versions. The code on this thread's stack knows its own.
    """
    name = qualname.rpartition(".")[2]
    for kind in chain(_in_stack(name), _latest_first()):
        if isinstance(kind, type) and (kind.__name__, module_of(kind)) == (name, module):
            return kind
    return None


def _in_stack(name: str) -> Iterator[Any]:
    for frame, _ in walk_stack(sys._getframe()):
        yield (frame.f_locals if name in frame.f_code.co_freevars else frame.f_globals).get(name)


def _latest_first() -> Iterator[Any]:
    if "ray" in sys.modules:
        yield from reversed(received_classes())


def plain_pickle(arguments: Any) -> bytes:
    """The pickle of arguments that refer to no class or function; b"" for others."""
    try:  # `contextlib.suppress` would take longer than the pickling
        data = pickle.dumps(arguments, PROTOCOL)
    except Exception:  # noqa: BLE001  cloudpickle can do more
        return b""
    return b"" if GLOBAL in data else data


def encode_arguments(
    method: str,
    arguments: Any,
    members: MemberClasses = _NO_CLASSES,
    imports: set[str] | None = None,
) -> bytes:
    """A call's tuple or dict of arguments; see `dumps_for_members`."""
    if data := plain_pickle(arguments):
        return data
    try:
        return dumps_for_members(arguments, members, imports)
    except Exception as error:
        is_unpicklable = partial(raises, partial(dumps_for_members, members=members))
        place = innermost_failing(arguments, is_unpicklable)[0].removeprefix("value")
        raise BadValueType(
            f"argument {place} of {method} cannot be pickled: {error}; nothing was sent"
        ) from error


def result_of(method: str, outcome: CallOutcome, table: ClassTable) -> Any:
    """Return what the method has returned, or raise what it has raised.

    Raises MissingClass if `table` needs the members' code.
    """
    if outcome.status is Status.RAISED:
        raise _exception(method, outcome, table) from MemberTraceback(f"\n{outcome.text.rstrip()}")
    if outcome.status is Status.RESULT_LOST:
        raise ResultGone(outcome.text)
    if outcome.status is not Status.RETURNED:
        raise BadArgument(f"{outcome.text or f'there is no method {method}'}; nothing was done")
    try:
        return table.loads(outcome.value)
    except MissingClass:
        raise
    except Exception as error:
        raise ResultGone(f"{method} has run, but its result cannot be loaded: {error!r}") from error


def _exception(method: str, outcome: CallOutcome, table: ClassTable) -> Exception:
    error = None
    try:
        kind, arguments, fields, whole = table.loads(outcome.value)
        with contextlib.suppress(Exception):
            error = table.loads(whole)
        # Pickle passes `args` to `__init__`, which may have other parameters.
        if error is None or repr(error.args) != repr(arguments):
            error = kind.__new__(kind) if error is None else error
            error.args = arguments
            vars(error).update(fields)
    except MissingClass:
        raise
    except Exception:  # noqa: BLE001  the traceback still says what it was
        error = None
    if isinstance(error, Exception):  # but not SystemExit, which would end the caller
        return error
    return RuntimeError(f"{method} has raised {outcome.text.splitlines()[-1]}")
