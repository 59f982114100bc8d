"""Refuses a class that cannot be replicated, and says why."""

import dis
import inspect
import io
import pickle
from typing import Any

from raycons.errors import BadArgument
from raycons.runtime.objects.calls import QUERY_MARK
from raycons.runtime.objects.classes import ClassTable
from raycons.runtime.objects.code.bundles import BundlePickler, MemberClasses, dumps_for_members
from raycons.runtime.objects.conditions import DECORATOR_MARK
from raycons.runtime.serialization import type_hints
from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.serialization.round_trip import raises
from raycons.runtime.user_code.imports import imported_modules
from raycons.runtime.user_code.instructions import with_nested
from raycons.runtime.user_code.program import can_be_copied, package_of


def methods_of(kind: type) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """The names of the methods that go through the log, and those of the queries."""
    if any(base.__name__ in ("ActorClass", "DurableClass") for base in kind.__mro__):
        raise BadArgument(
            "state_machine is an actor class: pass a plain class, without @ray.remote or "
            "@raycons.durable"
        )
    if kind.__module__ == "builtins":
        raise BadArgument(
            f"state_machine is a {kind.__name__}; expected your own class, or an instance of it"
        )
    methods: list[str] = []
    queries: list[str] = []
    for name, method in inspect.getmembers(kind, callable):
        if (name.startswith("_") and name != "__upgrade__") or isinstance(method, type):
            continue
        if inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method):
            raise BadArgument(
                f"{kind.__name__}.{name} is an `async def`, but members run one call at a time, "
                "to its end: make it a plain method"
            )
        if getattr(method, DECORATOR_MARK, False) is True:
            raise BadArgument(
                f"@raycons.when has no condition at {kind.__name__}.{name}: write "
                "@raycons.when(lambda self: ...)"
            )
        if inspect.isgeneratorfunction(method):
            raise BadArgument(
                f"{kind.__name__}.{name} is a generator, but a call has one result: return a list"
            )
        if not name.startswith("_"):
            (queries if getattr(method, QUERY_MARK, False) is True else methods).append(name)
    if not methods and not queries:
        raise BadArgument(f"{kind.__name__} has no public method, so it could not be called")
    return tuple(methods), tuple(queries)


def instantiate(kind: type) -> Any:
    """An instance of a class that needs no arguments."""
    try:
        type_hints.signature(kind).bind()
    except TypeError as error:
        raise BadArgument(
            f"{kind.__name__}() is {error}: pass an instance, as in "
            f"state_machine={kind.__name__}(...)"
        ) from None
    except ValueError:
        pass  # it inherits the constructor of a builtin type
    return kind()


def sendable(things: list[Any]) -> BundlePickler:
    """What pickling this code finds, if a process without the program's files can load it."""
    pickler = BundlePickler()
    try:
        pickler.dump(things)
        _WithoutProgram(io.BytesIO(pickler.file.getvalue())).check()
    except Exception as error:
        raise BadArgument(
            f"{getattr(things[0], '__name__', things[0])} cannot be sent to the members, because "
            f"of {_unpicklable_name(pickler.found)}: {error}"
        ) from error
    return pickler


def check_imports(found: list[Any]) -> None:
    """Refuse a function that imports one of the program's files, which would stop the members."""
    functions = [
        (each.__qualname__, code)
        for each in found
        if not isinstance(each, type)
        for code in with_nested(each.__code__)
    ]
    used = {name for _, code in functions for name in code.co_names}
    for name, code in functions:
        if "." not in name and name not in used:
            continue  # such as the `main` of a module that the class uses
        steps = [each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG"]
        for level, step in zip(steps, steps[2:], strict=False):
            if step.opname == "IMPORT_NAME" and (
                level.argval or imported_modules([package_of(step.argval)])
            ):
                raise BadArgument(
                    f"{name} imports {'.' * level.argval}{step.argval} when it runs, but the "
                    "members don't have your program's files: move the import to the top of the "
                    "file, so that they get a copy"
                )


class _WithoutProgram(pickle.Unpickler):
    def check(self) -> None:
        with ClassTable().reading():
            self.load()

    def find_class(self, module: str, name: str) -> Any:
        if module == MAIN or can_be_copied(module):
            raise pickle.UnpicklingError(f"{module}.{name} can only be imported, not copied")
        return super().find_class(module, name)


def _unpicklable_name(code: list[Any]) -> str:
    """The global or the class attribute that the code uses, and that cannot be pickled."""
    for each in reversed(code):
        if isinstance(each, type):
            named = {f"{each.__name__}.{name}": part for name, part in vars(each).items()}
        else:
            used = each.__globals__.keys() & each.__code__.co_names
            named = {f"the global {name}": each.__globals__[name] for name in used}
        for name, part in named.items():
            is_data = not (callable(part) or inspect.ismodule(part) or "._" in name)
            if is_data and raises(lambda it: dumps_for_members(it, MemberClasses()), part):
                return name
    return "something that it uses"


def check_size(what: str, data: bytes, max_bytes: int) -> None:
    """Refuse data that is too long for an entry."""
    if len(data) > max_bytes:
        raise BadArgument(
            f"{what} has {len(data):,} bytes, but the limit is {max_bytes:,}: start with less "
            "data, and add the rest with calls"
        )
