"""Digests beside a function's fingerprint: of the objects behind its references, and of its parts.

A part is a function, a class, a variable or an argument. A function inside another part counts
there only by its name. So the digests of two versions show which parts were edited.
"""

import inspect
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import Any

from raycons.runtime.user_code.contents import is_instance
from raycons.runtime.user_code.fingerprint import Hasher
from raycons.runtime.user_code.instructions import CodeAnalysis
from raycons.runtime.user_code.reach import Reach

MAX_PARTS = 100  # the nearest ones; each footer and checkpoint repeats their digests
PART_BYTES = 4

Parts = tuple[tuple[str, bytes], ...]  # the name and the digest of each


def digest_parts(code: Any, named: Mapping[str, Any], reach: Reach) -> tuple[str, Parts]:
    """The digest with the contents of ObjectRefs, or "" if there is none, and those of the parts.

    `named` are further values on which the results depend. This waits for pending objects.
    """
    objects: dict[Any, Any] = {}
    contents = _ContentHasher(reach, objects).digest([code, named]) if reach.has_objects else b""
    return contents.hex(), _PartHasher(reach, objects).parts(_arguments(code) | dict(named))


def _arguments(code: Any) -> dict[str, Any]:
    """A function and the arguments of its `partial`, by name."""
    if not isinstance(code, partial):
        return {getattr(code, "__qualname__", type(code).__name__): code}
    arguments: dict[str, Any] = {"the arguments": code.args}
    with suppress(TypeError, ValueError):  # it has no signature, or another one
        arguments = inspect.signature(code.func).bind_partial(*code.args).arguments
    return _arguments(code.func) | arguments | code.keywords


class _ContentHasher(Hasher):
    """Hashes the object behind an ObjectRef."""

    def __init__(self, reach: Reach, objects: dict[Any, Any]) -> None:
        super().__init__(reach.written)
        self._objects = objects  # by reference

    def _object(self, value: Any) -> Iterable[Any]:
        if not is_instance(value, "ray", "ObjectRef"):
            return super()._object(value)
        if value not in self._objects:
            self._objects[value] = sys.modules["ray"].get(value)
        return [self._objects[value]]


class _PartHasher(_ContentHasher):
    """Hashes each part by itself."""

    def __init__(self, reach: Reach, objects: dict[Any, Any]) -> None:
        super().__init__(reach, objects)
        self._functions = reach.functions
        self._seen: dict[tuple[str, int, bool], Any] = {}  # keeps the values, and so their ids
        self._waiting: list[tuple[str, Any]] = []

    def parts(self, named: Mapping[str, Any]) -> Parts:
        """The digests of these values and of the parts that they reach, the nearest first."""
        digests: defaultdict[str, set[bytes]] = defaultdict(set)  # several may have one name
        self._waiting = [*named.items()]
        while self._waiting:
            level, self._waiting = self._waiting, []
            for name, content in sorted(level, key=lambda each: each[0]):
                digests[name].add(self.digest(content))
        nearest = [*digests.items()][:MAX_PARTS]
        return (*((name, self.digest([name, each])[:PART_BYTES]) for name, each in nearest),)

    def _note(self, name: str, value: Any, split: Callable[[Any], Any] | None = None) -> str:
        """Leave a variable, or code that `split` takes apart, for later. Returns its name."""
        if (key := (name, id(value), split is None)) not in self._seen:
            self._seen[key] = value
            self._waiting.append((name, value if split is None else split(value)))
        return name

    def _function(self, function: FunctionType) -> Iterable[Any]:
        if function not in self._functions:
            return super()._function(function)
        return [self._note(function.__qualname__, function, super()._function)]

    def _class(self, kind: type) -> Iterable[Any]:
        if not self._is_own(kind):
            return super()._class(kind)
        return [self._note(kind.__qualname__, kind, super()._class)]

    def _read(self, name: str, value: Any, found: CodeAnalysis) -> Any:
        read = super()._read(name, value, found)
        if read is value:
            return self._note(name, value)
        return [self._note(f"{name}.{key}", read[key]) for key in sorted(read)]
