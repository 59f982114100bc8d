"""Checks a user's class, and makes the operation that installs it in the members."""

from __future__ import annotations

import dis
import inspect
import io
import pickle
from collections.abc import Iterator
from types import CodeType
from typing import Any

from raycons.config import MIB
from raycons.errors import BadArgument
from raycons.runtime.objects.calls import QUERY_MARK
from raycons.runtime.objects.classes import (
    ClassTable,
    bundle_of,
    dumps_for_members,
    is_program_module,
    would_import_program,
)
from raycons.runtime.objects.instance import failing_part
from raycons.runtime.serialization.class_code import code_digest
from raycons.runtime.serialization.classes import main_program_file, register_class
from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.state_machines.kv.objects import ClassInfo, Install
from raycons.util.numeric import whole_number

MAX_CODE_BYTES = 2 * MIB
MAX_INITIAL_BYTES = 12 * MIB  # with the code, it must fit into one entry


def installation(state_machine: Any, version: object = 0, seed: int = 0) -> Install:
    """The operation that installs a class or an instance. Raises BadArgument.

    The constructor runs here, once, so the members begin with equal objects.
    """
    number = whole_number(version)
    if number is None or not 0 <= number < 2**63:
        raise BadArgument(
            f"version is {version!r}; expected a whole number that increases with each change"
        )
    kind = state_machine if isinstance(state_machine, type) else type(state_machine)
    methods, queries = _methods_of(kind)
    value = _instantiate(kind) if kind is state_machine else state_machine
    kinds: list[type] = [kind]
    try:
        initial = dumps_for_members(value, (), kinds)
    except Exception as error:
        part = failing_part(value, lambda part: dumps_for_members(part, (), []))
        raise BadArgument(f"{part} cannot be pickled: {error}") from error
    found: list[Any] = []
    code = _checked_code(kinds, found)
    _check_imports(found)
    _check_size(
        f"the code of {kind.__name__}, with the globals that it uses,", code, MAX_CODE_BYTES
    )
    _check_size(f"the initial {kind.__name__}", initial, MAX_INITIAL_BYTES)
    table = ClassTable([code])
    try:
        table.loads(initial)
    except Exception as error:
        part = failing_part(value, lambda part: table.loads(dumps_for_members(part, (), [])))
        raise BadArgument(f"{part} can be pickled, but not loaded: {error!r}") from error
    for each in found:
        if isinstance(each, type) and "<locals>" in each.__qualname__:
            register_class(each)  # so that results have this class, although no module has it
    info = ClassInfo(
        kind.__name__, number, methods, queries, code_digest(found), main_program_file()
    )
    return Install(info, code, initial, seed)


def _methods_of(kind: type) -> tuple[tuple[str, ...], tuple[str, ...]]:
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
        if inspect.isgeneratorfunction(method):
            raise BadArgument(
                f"{kind.__name__}.{name} is a generator, but a call has one result: return a list"
            )
        if not name.startswith("_"):
            (queries if getattr(method, QUERY_MARK, False) is True else methods).append(name)
    if not methods and not queries:
        raise BadArgument(f"{kind.__name__} has no public method, so it could not be called")
    return tuple(methods), tuple(queries)


def _instantiate(kind: type) -> Any:
    try:
        inspect.signature(kind).bind()
    except TypeError as error:
        raise BadArgument(
            f"{kind.__name__}() is {error}: pass an instance, as in "
            f"state_machine={kind.__name__}(...)"
        ) from None
    except ValueError:
        pass  # it inherits the constructor of a builtin type
    return kind()


def _checked_code(kinds: list[type], found: list[Any]) -> bytes:
    """The bundle of the classes, if a process without the program's files can load it."""
    try:
        code = bundle_of(kinds, found)
        _WithoutProgram(io.BytesIO(code)).check()
    except Exception as error:
        raise BadArgument(
            f"{kinds[0].__name__} cannot be sent to the members, because of "
            f"{_unpicklable_name(found)}: {error}"
        ) from error
    return code


def _check_imports(found: list[Any]) -> None:
    """Refuse a function that imports one of the program's files, which would stop the members."""
    functions = [
        (each.__qualname__, code)
        for each in found
        if not isinstance(each, type)
        for code in _with_nested(each.__code__)
    ]
    used = {name for _, code in functions for name in code.co_names}
    for name, code in functions:
        if "." not in name and name not in used:
            continue  # such as the `main` of a module that the class uses
        steps = [each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG"]
        for level, step in zip(steps, steps[2:], strict=False):
            if step.opname == "IMPORT_NAME" and (
                level.argval or would_import_program(step.argval.partition(".")[0])
            ):
                raise BadArgument(
                    f"{name} imports {'.' * level.argval}{step.argval} when it runs, but the "
                    "members don't have your program's files: move the import to the top of the "
                    "file, so that they get a copy"
                )


def _with_nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for each in code.co_consts:
        if isinstance(each, CodeType):
            yield from _with_nested(each)


class _WithoutProgram(pickle.Unpickler):
    def check(self) -> None:
        with ClassTable().reading():
            self.load()

    def find_class(self, module: str, name: str) -> Any:
        """See pickle.Unpickler."""
        if module == MAIN or is_program_module(module):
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
            if not (callable(part) or inspect.ismodule(part) or "._" in name):
                try:
                    dumps_for_members(part, (), [])
                except Exception:  # noqa: BLE001  a user's class may raise anything
                    return name
    return "something that it uses"


def _check_size(what: str, data: bytes, max_bytes: int) -> None:
    if len(data) > max_bytes:
        raise BadArgument(
            f"{what} has {len(data):,} bytes, but the limit is {max_bytes:,}: start with less "
            "data, and add the rest with calls"
        )
