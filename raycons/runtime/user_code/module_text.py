"""The text of a program's own modules, and whether it is still what the program has imported.

Workers get the text that a file has at the time of `map`. The fingerprint reads functions and
classes from memory, which is the same code unless the file was edited after its import.
"""

import ast
import inspect
import marshal
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import lru_cache
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import MAGIC_NUMBER
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

from raycons.runtime.user_code.instructions import analyze_code

_HEADER_BYTES = 16  # of a file with cached bytecode


class _FirstRead(NamedTuple):
    """The closest that raycons has seen to what an import has read."""

    spec: ModuleSpec  # a reload makes another one
    text: bytes
    cached: bytes  # the bytecode of an earlier text; b"": there is none


_first_reads: dict[str, _FirstRead] = {}  # by module
_texts: ContextVar[dict[str, bytes]] = ContextVar("texts")  # by file


@contextmanager
def reading_once() -> Iterator[None]:
    """Give each file one text meanwhile, also if an editor saves it."""
    token = _texts.set({})
    try:
        yield
    finally:
        _texts.reset(token)


def module_text(spec: Any) -> bytes:
    """The text of a module, also in a worker, or after its file was deleted. Raises OSError."""
    texts = _texts.get({})
    if spec.origin not in texts:
        first = _first_reads.get(spec.name)
        is_known = first is not None and first.spec is spec
        try:
            read = getattr(spec.loader, "get_data", lambda path: Path(path).read_bytes())
            texts[spec.origin] = bytes(read(spec.origin))
        except OSError:
            if first is None or not is_known:
                raise
            texts[spec.origin] = first.text
        is_loaded = loaded_spec(spec.name) is spec
        if is_loaded and not is_known:
            _first_reads[spec.name] = _FirstRead(spec, texts[spec.origin], _outdated_cache(spec))
    return texts[spec.origin]


def python_text(spec: Any) -> bytes:
    """As `module_text`; b"" for a module without one."""
    with suppress(AttributeError, OSError):
        if (spec.origin or "").endswith(".py"):
            return module_text(spec)
    return b""


def loaded_spec(name: str) -> ModuleSpec | None:
    """The spec of a module that this process has imported."""
    with suppress(AttributeError):  # `sys.modules` may have any object
        found = object.__getattribute__(sys.modules.get(name), "__spec__")  # loads no lazy module
        return found if isinstance(found, ModuleSpec) else None
    return None


def is_edited(module: ModuleType, functions: Iterable[FunctionType]) -> bool:
    """Whether an import would now run other statements, or define these functions otherwise."""
    spec = module.__spec__
    # Other loaders may rewrite the code, as pytest's does.
    if spec is None or type(spec.loader) is not SourceFileLoader:
        return False
    text, first = python_text(spec), _first_reads.get(spec.name)
    if first is None or first.spec is not spec:
        return False
    if (present := compiled(text)) is None:
        return True
    if first.cached or first.text != text:
        imported = marshal.loads(first.cached) if first.cached else compiled(first.text)
        if imported is None or _outline(imported) != _outline(present):
            return True
    return any(
        not (defines(present, each.__code__) and _has_defaults(text, each))
        for each in functions
        if each.__code__.co_filename == spec.origin and not _is_replaced(module, each.__code__)
    )


@lru_cache(maxsize=256)
def compiled(text: bytes) -> CodeType | None:
    """The code of a module; None: somebody is editing it."""
    with suppress(SyntaxError, ValueError):
        return compile(text, "<module>", "exec", dont_inherit=True)
    return None


def _outdated_cache(spec: ModuleSpec) -> bytes:
    """The module's cached bytecode, if its file has changed since an import has written that."""
    if type(spec.loader) is not SourceFileLoader or sys.dont_write_bytecode or not spec.cached:
        return b""
    with suppress(OSError):
        data, file = Path(spec.cached).read_bytes(), os.stat(spec.origin or "")
        stamp = b"".join(
            (int(each) & 0xFFFFFFFF).to_bytes(4, "little") for each in (file.st_mtime, file.st_size)
        )
        is_stamped = data[:8] == MAGIC_NUMBER + bytes(4)  # and has no hash instead; see PEP 552
        if is_stamped and data[8:_HEADER_BYTES] != stamp:
            return data[_HEADER_BYTES:] if os.access(Path(spec.cached).parent, os.W_OK) else b""
    return b""


def _outline(code: CodeType) -> tuple[Any, ...] | None:
    """The instructions of a module or a class, without docstrings and the bodies of functions."""
    if code.co_flags & inspect.CO_NEWLOCALS and not code.co_name.startswith("<"):
        return None
    constants = (_outline(each) if isinstance(each, CodeType) else each for each in code.co_consts)
    steps = analyze_code(code.replace(co_consts=(*constants,))).instructions
    docstring = "STORE_NAME", "__doc__"
    pairs = zip(steps, [*steps[1:], None], strict=True)
    return tuple(step for step, following in pairs if docstring not in (step, following))


def defines(outer: CodeType, code: CodeType) -> bool:
    """Whether a function of this name and with these instructions is inside `outer`."""
    if outer.co_qualname == code.co_qualname:
        return analyze_code(outer).instructions == analyze_code(code).instructions
    return any(defines(each, code) for each in outer.co_consts if isinstance(each, CodeType))


def _has_defaults(text: bytes, function: FunctionType) -> bool:
    """Whether a function of this name in the text has no other constant as a default."""
    values = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    candidates = _defaults(text).get(function.__code__.co_name, [])
    return not (values and candidates) or any(
        len(nodes) == len(values)
        and all(
            type(node.value) is type(value) and node.value == value
            for node, value in zip(nodes, values, strict=True)
            if isinstance(node, ast.Constant)
        )
        for nodes in candidates
    )


@lru_cache(maxsize=256)
def _defaults(text: bytes) -> dict[str, list[list[ast.expr]]]:
    """The defaults of each function in a text, by its name."""
    found: dict[str, list[list[ast.expr]]] = {}
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            defaults = [*node.args.defaults, *filter(None, node.args.kw_defaults)]
            found.setdefault(node.name, []).append(defaults)
    return found


def _is_replaced(module: ModuleType, code: CodeType) -> bool:
    """Whether a function is from before a reload. It is then pickled as it is in memory."""
    found: Any = module
    for name in code.co_qualname.split("."):
        found = inspect.getattr_static(found, name, None)
    if not isinstance(found, FunctionType):
        return False
    present = getattr(inspect.unwrap(found), "__code__", code)
    return present is not code and present.co_qualname == code.co_qualname
