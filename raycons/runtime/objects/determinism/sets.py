"""Sets whose order is the same in every process, and after a restore.

A builtin set orders its items by their hashes, and by its history. Members therefore give the
program's code these classes under the names `set` and `frozenset`, and use them for the sets in the
pickles that a program sends. They keep the order of insertion, and sort the items of a builtin set
that is added to them. Literals and comprehensions still make builtin sets.

Stored pickles have the names of both classes.
"""

import io
import pickle
from abc import ABCMeta
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dis import opmap
from itertools import chain
from types import CodeType
from typing import Any, Self

from raycons.runtime.objects.digests import digest_of
from raycons.runtime.serialization import iterators

EMPTY_SET, FROZENSET = pickle.EMPTY_SET[0], pickle.FROZENSET[0]  # opcodes
_SETS = set, frozenset
_VALUE_MODULES = {"datetime", "decimal", "fractions", "ipaddress", "numpy", "pathlib", "uuid"}
_MAX_FIELD_ITEMS = 20
_SORTABLE = {str}, {int}, {bytes}


class _StandIn(ABCMeta):
    """Lets a class pass for the builtin one of its name, in `isinstance` and in comparisons."""

    def __instancecheck__(cls, value: Any) -> bool:
        return type.__subclasscheck__(_builtin(cls), type(value))

    def __subclasscheck__(cls, kind: type) -> bool:
        return type.__subclasscheck__(_builtin(cls), kind)

    def __eq__(cls, other: object) -> bool:
        return _builtin(cls) is (_builtin(other) if isinstance(other, _StandIn) else other)

    def __hash__(cls) -> int:
        return object.__hash__(_builtin(cls))


def _builtin(kind: Any) -> Any:
    return vars(kind).get("_stands_for", kind)


def in_order(items: Iterable[Any]) -> Iterable[Any]:
    """The items in an order that depends on no hash."""
    is_builtin = isinstance(items, _SETS) and not isinstance(items, _Ordered)
    return _sorted(items) if is_builtin else items


def _sorted(items: Iterable[Any]) -> list[Any]:
    listed = [*items]
    if len(listed) > 1:
        is_sortable = {*map(type, listed)} in _SORTABLE
        listed.sort(key=None if is_sortable else lambda item: digest_of(_own_data(item)))
    return listed


def _own_data(item: Any, *, is_field: bool = False) -> Any:
    """What tells an item from the others, without all that it refers to, such as its owner."""
    kind = type(item)
    if isinstance(item, str | bytes | int | float) or kind.__module__ in _VALUE_MODULES:
        return item
    if isinstance(item, tuple | frozenset) and not (is_field and len(item) > _MAX_FIELD_ITEMS):
        parts = (_own_data(each, is_field=is_field) for each in item)
        return [*parts] if isinstance(item, tuple) else sorted(map(digest_of, parts))
    if is_field or isinstance(item, type):
        return (item if isinstance(item, type) else kind).__name__
    with suppress(TypeError):  # it is written in C
        state = object.__getstate__(item)
        holders = filter(None, state if type(state) is tuple else (state,))
        return {name: _own_data(it[name], is_field=True) for it in holders for name in it}
    return kind.__name__


class TypeOfSets(type, metaclass=_StandIn):
    """Takes the place of `type` in code that may ask `type(value) is set` about a builtin set."""

    _stands_for = type

    def __new__(cls, *arguments: Any, **keywords: Any) -> Any:
        """As `type`."""
        found = type(*arguments, **keywords)
        if found is set or found is frozenset:
            return BY_NAME[found.__name__]
        return cls if found is type else found


def asks_for_type(code: CodeType) -> bool:
    """Whether a function needs `TypeOfSets`."""
    compares = opmap["IS_OP"] in code.co_code[::2]
    return compares and "type" in code.co_names and not BY_NAME.keys().isdisjoint(code.co_names)


class _Ordered:
    """The operations that make a new set. As in `set.union(a, b)`, `self` may be a builtin one."""

    __slots__ = ()

    def __repr__(self: Any) -> str:
        items = f"{{{repr([*self])[1:-1]}}}" if self else ""
        return items if items and type(self) is OrderedSet else f"{type(self).__name__}({items})"

    def __getstate__(self) -> Any:
        fields, slots = state if type(state := super().__getstate__()) is tuple else (state, {})
        slots.pop("_order", None)
        return (fields, slots) if slots else fields

    def copy(self: Any) -> Any:
        return _like(self, in_order(self))

    def union(self: Any, *others: Iterable[Any]) -> Any:
        return _like(self, chain.from_iterable(map(in_order, (self, *others))))

    def intersection(self: Any, *others: Iterable[Any]) -> Any:
        first, *rest = sorted((self, *map(_as_set, others)), key=len)
        found = in_order(first)
        for other in rest:
            found = filter(other.__contains__, found)
        return _like(self, found)

    def difference(self: Any, *others: Iterable[Any]) -> Any:
        sets = [*map(_as_set, others)]
        return _like(self, [it for it in in_order(self) if not any(it in each for each in sets)])

    def symmetric_difference(self: Any, other: Iterable[Any]) -> Any:
        other = _as_set(other)
        return _Ordered.union(_Ordered.difference(self, other), _Ordered.difference(other, self))


def _like(model: Any, items: Iterable[Any]) -> Any:
    return (OrderedSet if isinstance(model, set) else OrderedFrozenSet)(items)


def _as_set(items: Iterable[Any]) -> Any:
    return items if isinstance(items, _SETS) else OrderedSet(items)


class OrderedSet(_Ordered, set[Any], metaclass=_StandIn):
    """A `set`, whose `pop` takes the oldest item. In `set.add(a, b)`, `a` may be a builtin one."""

    __slots__ = ("_order",)
    _stands_for = set
    _order: OrderedDict[Any, None]

    def __new__(cls, *_: Any, **__: Any) -> Self:
        """A subclass need not call `__init__`."""
        made = super().__new__(cls)
        made._order = OrderedDict()
        return made

    def __init__(self, items: Iterable[Any] = (), /) -> None:
        self._order = OrderedDict.fromkeys(in_order(items))
        set.__init__(self, self._order)

    def __reduce__(self) -> Any:
        """The items come afterwards, as for a builtin set, because they may refer to this one."""
        return (OrderedSet, (), [*self]) if type(self) is OrderedSet else super().__reduce__()

    def __setstate__(self, state: Any) -> None:
        if type(self) is OrderedSet:
            return self.update(state)
        fields, slots = state if type(state) is tuple else (state, {})
        for name, field in {**(fields or {}), **slots}.items():
            object.__setattr__(self, name, field)
        return None

    def __iter__(self) -> Iterator[Any]:
        if len(self._order) != len(self):  # C code has changed it
            kept = filter(self.__contains__, self._order)
            self._order = OrderedDict.fromkeys(chain(kept, in_order(set.copy(self))))
        return iter(self._order)

    def add(self, item: Any, /) -> None:
        set.add(self, item)
        if type(self) is not set:
            self._order[item] = None

    def discard(self, item: Any, /) -> None:
        if item in self:
            OrderedSet.remove(self, item)

    def remove(self, item: Any, /) -> None:
        set.remove(self, item)
        if type(self) is not set:
            self._order.pop(frozenset(item) if isinstance(item, set) else item, None)

    def pop(self) -> Any:
        for item in OrderedSet.__iter__(self):
            OrderedSet.remove(self, item)
            return item
        raise KeyError("pop from an empty set")

    def clear(self) -> None:
        set.clear(self)
        self._order.clear()

    def update(self, *others: Iterable[Any]) -> None:
        for other in others:
            set.update(self, added := dict.fromkeys(in_order(other)))
            if type(self) is not set:
                self._order.update(added)

    def difference_update(self, *others: Iterable[Any]) -> None:
        for item in [*chain(*others)]:
            OrderedSet.discard(self, item)

    def intersection_update(self, *others: Iterable[Any]) -> None:
        OrderedSet.__init__(self, _Ordered.intersection(self, *others))

    def symmetric_difference_update(self, other: Iterable[Any], /) -> None:
        OrderedSet.__init__(self, _Ordered.symmetric_difference(self, other))


class OrderedFrozenSet(_Ordered, frozenset[Any], metaclass=_StandIn):
    """A `frozenset`."""

    __slots__ = ("_order",)
    _stands_for = frozenset
    _order: tuple[Any, ...]

    def __new__(cls, items: Iterable[Any] = (), /) -> Self:
        """As for the builtin."""
        order = tuple(dict.fromkeys(in_order(items)))
        made = super().__new__(cls, order)
        made._order = order
        return made

    def __iter__(self) -> Iterator[Any]:
        return iter(self._order)


def _add_operators(symbol: str, name: str) -> None:
    def operator(method: Any, *, is_reversed: bool = False) -> Callable[[Any, Any], Any]:
        def apply(self: Any, other: Any) -> Any:
            if not isinstance(other, _SETS):
                return NotImplemented
            result = method(other, self) if is_reversed else method(self, other)
            return self if result is None else result

        return apply

    setattr(_Ordered, f"__{symbol}__", operator(vars(_Ordered)[name]))
    setattr(_Ordered, f"__r{symbol}__", operator(vars(_Ordered)[name], is_reversed=True))
    update = "update" if name == "union" else f"{name}_update"
    setattr(OrderedSet, f"__i{symbol}__", operator(vars(OrderedSet)[update]))


_add_operators("or", "union")
_add_operators("and", "intersection")
_add_operators("sub", "difference")
_add_operators("xor", "symmetric_difference")
OrderedSet.__name__, OrderedFrozenSet.__name__ = "set", "frozenset"
BY_NAME: dict[str, type] = {"set": OrderedSet, "frozenset": OrderedFrozenSet}


def may_contain_set(data: bytes) -> bool:
    """Whether a pickle has one of these opcodes, or the same bytes in a value."""
    return pickle.EMPTY_SET + pickle.MEMOIZE in data or pickle.FROZENSET + pickle.MEMOIZE in data


def loads(data: bytes, find_class: Callable[[str, str], Any]) -> Any:
    """As `iterators.loads`, but with ordered sets."""
    unpickler: Any = _Unpickler(io.BytesIO(data))
    unpickler.find_class, unpickler.made = find_class, []
    value = unpickler.load()
    for each in unpickler.made:  # so that the sender's hashes don't matter either
        each._order = OrderedDict.fromkeys(_sorted(each))
    return value


class _Unpickler(iterators.Unpickler):
    def _load_set(self: Any) -> None:
        self.append(made := OrderedSet())
        self.made.append(made)

    def _load_frozenset(self: Any) -> None:
        items = self.pop_mark()
        self.append(OrderedFrozenSet(_sorted(items)))

    dispatch = iterators.Unpickler.dispatch | {EMPTY_SET: _load_set, FROZENSET: _load_frozenset}
