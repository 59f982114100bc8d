"""Digests of values that are the same in every process if the values are equal.

Pickles are not: they depend on the order of sets and dicts, and on which parts are shared. A digest
covers the same parts as a pickle, but ignores both. It has 64 bits, and guards against accidents
only.

Objects of installed packages, except numpy's, may contain addresses and caches. Only their type
counts, and the digest is then *partial*.

Members of different releases compare digests, so a change of the method needs a new format.
"""

import copyreg
import marshal
import sys
from collections import OrderedDict
from collections.abc import Callable, Iterable
from copy import copy
from functools import cached_property
from inspect import getmembers_static
from itertools import repeat
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any, NamedTuple
from zlib import crc32

from raycons.runtime.objects.classes import COPIES
from raycons.runtime.objects.determinism.substitutes import Substitute
from raycons.runtime.serialization.origins import MAIN, is_user_file

ATOMS = frozenset({int, float, str, bytes, bool, type(None), complex})
MAX_FIELDS = 200  # with a digest of their own
CONTENTS = "(contents)"  # what an object has besides these
TIMERS = "(timers)"

_MARSHAL = 2  # the last format that ignores sharing and interning
_ROUNDS = 4  # in a value with cycles, how many references from each part its digest covers
_ORDERED, _UNORDERED, _PAIRS = range(3)

_Node = tuple[int, Any, int]  # a label, the parts, and how to combine their digests


class FieldDigests(NamedTuple):
    """The digests of an object's fields."""

    fields: dict[str, int]  # 0: it has none
    not_compared: tuple[str, ...]  # these have a partial digest, or none


def digest_of(value: Any) -> int:
    """The digest of a value; 0 if it has none."""
    return _Digester().digest(value)


def uncached_digest(value: Any) -> int:
    """As `digest_of`, as if no `cached_property` had been read."""
    return _UncachedDigester().digest(value)


def complete_digest(value: Any) -> int:
    """As `digest_of`, but also 0 if the digest is partial."""
    digest = (digester := _Digester()).digest(value)
    return 0 if digester.is_partial else digest


def content_digest(value: Any, owner: Any = None) -> int:
    """As `digest_of`, but never partial, so only for copies that one process has made.

    References to `owner` count as a constant.
    """
    return _Digester(owner, is_opaque=lambda _: False).digest(value)


def field_digests(value: Any) -> FieldDigests:
    """The digest of each field of an object that can be pickled."""
    digests, not_compared = {}, []
    for name, field in fields_of(value).items():
        digester = _Digester(value)
        digests[name] = digester.digest(field)
        if not digests[name] or digester.is_partial:
            not_compared.append(name)
    return FieldDigests(digests, tuple(not_compared))


def fields_of(value: Any) -> dict[str, Any]:
    """The parts of an object that its pickle has, by name."""
    _, arguments, state, items, pairs = _reduced(value)
    fields: dict[str, Any] = {}
    parts = state if type(state) is tuple and len(state) == 2 else (state,)  # with `__slots__`
    if all(part is None or (type(part) is dict and {*map(type, part)} <= {str}) for part in parts):
        fields, state = {name: part[name] for part in parts if part for name in part}, None
    others = {name: fields.pop(name) for name in sorted(fields)[MAX_FIELDS:]}
    rest = [*(each for each in arguments if each is not type(value)), *items]
    if isinstance(value, set | frozenset):
        rest = [{*value}]
    if rest or pairs or others or state is not None:
        fields[CONTENTS] = rest, pairs, others, state
    return fields


class _Cycle(Exception):
    pass


class _Digester:
    """Computes one digest. References to `owner` count as a constant."""

    def __init__(self, owner: Any = None, is_opaque: Callable[[type], bool] | None = None) -> None:
        self.is_partial = False
        self._is_opaque = is_opaque or _is_opaque
        self._owner = owner
        self._digests: dict[int, int | None] = {}  # by `id`; None: in progress
        self._alive: list[Any] = []  # so that no `id` is used twice
        self._readers: dict[type, Callable[[Any], _Node]] = {
            list: lambda value: (1, value, _ORDERED),
            tuple: lambda value: (2, value, _ORDERED),
            set: lambda value: (3, [*value], _UNORDERED),
            frozenset: lambda value: (3, [*value], _UNORDERED),
            dict: lambda value: (4, [*value, *value.values()], _PAIRS),
        }

    def digest(self, value: Any) -> int:
        try:
            try:
                return _combine((0, [value], _ORDERED), self._of_tree)
            except _Cycle:
                return self._of_graph(value)
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001  it is too deep, or a user's `__getstate__` has raised
            return 0

    def _of_tree(self, value: Any) -> int:
        digest = self._digests.get(id(value), 0)
        if digest is None:
            raise _Cycle
        if not digest:
            self._alive.append(value)
            self._digests[id(value)] = None
            digest = self._digests[id(value)] = _combine(self._node(value), self._of_tree)
        return digest

    def _of_graph(self, value: Any) -> int:
        """Color refinement: each round mixes the digests of a node's parts into its own."""
        nodes: dict[int, _Node] = {}
        waiting = [value]
        while waiting:
            part = waiting.pop()
            if type(part) not in ATOMS and id(part) not in nodes:
                nodes[id(part)] = self._node(part)
                waiting += nodes[id(part)][1]
        colors = dict.fromkeys(nodes, 0)

        def color(part: Any) -> int:
            return colors[id(part)]

        for _ in range(_ROUNDS):
            colors = {key: _combine(node, color) for key, node in nodes.items()}
        return hash((color(value), *sorted({*colors.values()})))

    def _node(self, value: Any) -> _Node:
        if value is self._owner:
            return 5, (), _ORDERED
        kind = type(value)
        if kind not in self._readers:
            self._readers[kind] = self._reader_for(kind)
        return self._readers[kind](value)

    def _reader_for(self, kind: type) -> Callable[[Any], _Node]:
        label = crc32(kind.__name__.encode())
        numpy = sys.modules.get("numpy")
        if issubclass(kind, type | FunctionType | BuiltinFunctionType | ModuleType | Substitute):
            return lambda value: (6, [value.__name__], _ORDERED)
        if numpy is not None and kind is numpy.ndarray:
            return lambda value: (label, _array_parts(value), _ORDERED)
        if self._is_opaque(kind):
            self.is_partial = True
            return lambda _: (label, (), _ORDERED)
        if issubclass(kind, set | frozenset):
            return lambda value: (label, [{*value}, _reduced(value)[2]], _ORDERED)
        if _pickles_its_dict(kind):
            return lambda value: (label, [*vars(value), *vars(value).values()], _PAIRS)
        return lambda value: (label, _reduced(value)[1:], _ORDERED)


class _UncachedDigester(_Digester):
    def _reader_for(self, kind: type) -> Callable[[Any], _Node]:
        read = super()._reader_for(kind)
        cached = {
            name for name, _ in getmembers_static(kind, lambda it: type(it) is cached_property)
        }

        def read_copy(value: Any) -> _Node:
            fields = vars(value := copy(value))
            for name in cached & fields.keys():
                del fields[name]
            return read(value)

        return read_copy if cached and _pickles_its_dict(kind) else read


def _combine(node: _Node, digest: Callable[[Any], int]) -> int:
    """The digest of a node. Python's hash of integers is the same in every process."""
    label, parts, order = node
    digests: Iterable[int]
    if not ATOMS.issuperset(map(type, parts)):
        digests = [
            crc32(marshal.dumps(part, _MARSHAL)) if type(part) in ATOMS else digest(part)
            for part in parts
        ]
    elif order == _ORDERED:
        return hash((label, crc32(marshal.dumps(parts, _MARSHAL))))
    else:
        digests = map(crc32, map(marshal.dumps, parts, repeat(_MARSHAL)))
    if order == _ORDERED:
        return hash((label, *digests))
    digests, half = [*digests], len(parts) // 2
    pairs = zip(digests[:half], digests[half:], strict=True) if order == _PAIRS else zip(digests)
    return hash((label, sum(map(hash, pairs))))


def _reduced(value: Any) -> tuple[Any, Any, Any, list[Any], Any]:
    """What pickle would store: a function, its arguments, a state, list items and dict items."""
    reduce: Any = copyreg.dispatch_table.get(type(value))
    reduced = value.__reduce_ex__(4) if reduce is None else reduce(value)
    if isinstance(reduced, str):  # the name of a global
        return None, (reduced,), None, [], {}
    function, arguments, state, items, pairs = (*reduced, None, None, None)[:5]
    collect: Any = list if isinstance(value, OrderedDict) else dict
    return function, arguments, state, [*(items or ())], collect(pairs or ())


def _array_parts(array: Any) -> list[Any]:
    has_raw_bytes = array.dtype.kind not in "OV" and array.dtype.char not in "gG"  # no padding
    return [str(array.dtype), array.shape, array.tobytes() if has_raw_bytes else array.tolist()]


def _is_opaque(kind: type) -> bool:
    package = str(kind.__module__).partition(".")[0]
    file = getattr(sys.modules.get(package), "__file__", None)
    is_known = package in ("numpy", MAIN) or package in sys.stdlib_module_names
    return not (is_known or file is None or is_user_file(file) or kind in COPIES)


def _pickles_its_dict(kind: type) -> bool:
    hooks = ("__new__", "__reduce_ex__", "__reduce__", "__getstate__")
    return (
        all(getattr(kind, name) is getattr(object, name) for name in hooks)
        and kind.__dictoffset__ != 0
        and not getattr(kind, "__slots__", ())
        and kind not in copyreg.dispatch_table
    )
