"""Whether two values are the same for a function: of the same types, with the same content.

The same program may pickle the same inputs in other bytes: the order of a set, and which of its
equal strings are one object, differ from run to run. `==` is no measure either: 1 == True, and the
classes of users compare what they like.
"""

from collections.abc import Iterable, Iterator
from functools import cached_property
from inspect import getattr_static
from itertools import zip_longest
from types import FunctionType
from typing import Any, NamedTuple

from raycons.runtime.serialization.origins import module_of
from raycons.runtime.user_code.contents import (
    array_bytes,
    is_array,
    library_parts,
    pickle_reduce,
)
from raycons.runtime.user_code.fingerprint import fingerprint
from raycons.util.formatting import brief, printable, shortened

EXCERPT = 40  # characters of a long text that are shown
MAX_PATH = 200  # characters

_PLAIN = frozenset({int, str, bytes, bool, type(None), bytearray})


class Difference(NamedTuple):
    """The first place at which two values differ, and what each has there."""

    path: str  # such as "['pages'][3].title"; "": the values as a whole
    left: str
    right: str


class _Missing:
    def __repr__(self) -> str:
        return "missing"


_MISSING = _Missing()


class _Pair(NamedTuple):
    """The parts of both values at one place."""

    label: str | None  # selects them in their parent; None: only pickle sees them
    one: Any
    other: Any
    parent: _Pair | None = None


_Children = Iterable[tuple[str | None, Any, Any]]


def is_same(left: object, right: object) -> bool:
    """Whether the values have the same content.

    >>> is_same([1, {"a", "b"}], [1, {"b", "a"}]), is_same([1], [True]), is_same([0.0], [-0.0])
    (True, False, False)
    """
    return _first_unequal(left, right) is None


def first_difference(left: object, right: object) -> Difference | None:
    """Where the values differ first; None: they are the same.

    >>> first_difference({"pages": [1, 2]}, {"pages": [1, 3]})
    Difference(path="['pages'][1]", left='2', right='3')
    """
    pair = _first_unequal(left, right)
    if pair is None:
        return None
    chain = [pair]
    while chain[-1].parent is not None:
        chain.append(chain[-1].parent)
    chain.reverse()
    # A date is better shown as a whole than by the bytes of its state, if that shows a difference.
    visible = next((n for n, each in enumerate(chain) if each.label is None), len(chain))
    whole = chain[visible - 1]
    if whole is not pair and brief(whole.one) != brief(whole.other):
        chain, pair = chain[:visible], whole
    inner, one, other = _excerpts(pair.one, pair.other)
    path = "".join(each.label or "" for each in chain) + inner
    return Difference(shortened(printable(path), MAX_PATH), printable(one), printable(other))


def _first_unequal(left: object, right: object) -> _Pair | None:
    seen: dict[tuple[int, int], _Pair] = {}  # keeps them alive, or others would get their ids
    stack = [_Pair("", left, right)]  # because recursion has a depth limit
    while stack:
        pair = stack.pop()
        _, one, other, _ = pair
        if one is other or (id(one), id(other)) in seen:
            continue
        seen[id(one), id(other)] = pair
        kind, other_kind = type(one), type(other)
        if kind is not other_kind:
            if not _same_class(kind, other_kind):
                return pair
            seen[id(kind), id(other_kind)] = pair  # pickle has them among the parts
        children = _children(one, other)
        if children is None:
            return pair
        stack += reversed([_Pair(*each, pair) for each in children])
    return None


def _same_class(one: type, other: type) -> bool:
    """Whether two classes stem from one definition: each call of a function makes its own.

    Their methods do not count, as those of a module's classes do not.
    """
    names = [(module_of(each), each.__name__) for each in (one, other)]
    return names[0] == names[1] and is_same(_constants(one), _constants(other))


def _constants(kind: type) -> dict[str, Any]:
    """The attributes of a class that are plain data, with the fields of a named tuple."""
    return {
        name: value
        for name, value in vars(kind).items()
        if (name == "_fields" or not name.startswith("_"))
        and (type(value) in _PLAIN or type(value) in (float, tuple))
    }


def _children(one: Any, other: Any) -> _Children | None:
    """What two values of one class consist of, side by side; None: they differ as a whole."""
    kind = type(one)
    if kind in _PLAIN:
        return () if one == other else None
    if kind in (float, complex):
        return () if repr(one) == repr(other) else None  # nan != nan, and 0.0 == -0.0
    if isinstance(one, type | FunctionType):
        # A fingerprint lacks the module.
        is_same = module_of(one) == module_of(other) and fingerprint(one) == fingerprint(other)
        return () if is_same else None
    if kind in (list, tuple):
        return _elements(one, other)
    if kind is dict:
        return _items(one, other)
    if kind in (set, frozenset):
        return _members(one, other)
    if is_array(one) and is_array(other):
        return _array_difference(one, other)
    left, right = library_parts(one), library_parts(other)
    if left is None or right is None:
        return _attributes(one, other)
    pairs = zip_longest(left, right, fillvalue=("", _MISSING))
    return [(label or other_label, a, b) for (label, a), (other_label, b) in pairs]


def _elements(one: Iterable[Any], other: Iterable[Any]) -> _Children:
    for index, (a, b) in enumerate(zip_longest(one, other, fillvalue=_MISSING)):
        if type(a) is not type(b) or type(a) not in _PLAIN or a != b:
            yield f"[{index}]", a, b
        if a is _MISSING or b is _MISSING:
            return


def _items(one: dict[Any, Any], other: dict[Any, Any]) -> _Children:
    for key, other_key in _match_members(one, other):
        label = f"[{brief(other_key if key is _MISSING else key)}]"
        if type(key) in _PLAIN and key != other_key:
            yield label, one[key], _MISSING
        elif key is not _MISSING and other_key is not _MISSING:
            yield ".keys()", key, other_key
        yield label, one.get(key, _MISSING), other.get(other_key, _MISSING)


def _members(one: Iterable[Any], other: Iterable[Any]) -> _Children:
    return [("{...}", a, b) for a, b in _match_members(one, other)]


def _match_members(one: Iterable[Any], other: Iterable[Any]) -> Iterator[tuple[Any, Any]]:
    """The members of two sets side by side, in any order."""
    unmatched = {each: each for each in other}
    alone = []
    for each in one:
        if each in unmatched:
            yield each, unmatched.pop(each)
        else:
            alone.append(each)
    # Some are equal only to themselves.
    left, right = (sorted(each, key=fingerprint) for each in (alone, unmatched))
    yield from zip_longest(left, right, fillvalue=_MISSING)


def _array_difference(one: Any, other: Any) -> _Children | None:
    """The first difference of two arrays."""
    if one.dtype != other.dtype:
        return [(".dtype", str(one.dtype), str(other.dtype))]
    if one.shape != other.shape:
        return [(".shape", one.shape, other.shape)]
    unequal = array_bytes(one) != array_bytes(other)
    if not unequal.any():
        return ()
    first = rest = int(unequal.argmax()) // one.itemsize
    indexes: list[int] = []
    for length in reversed(one.shape):
        rest, index = divmod(rest, length)
        indexes.insert(0, index)
    left, right = [_ArrayElement(str(each.flat[first])) for each in (one, other)]
    return [(str(indexes) if indexes else "", left, right)] if left != right else None


class _ArrayElement(str):
    """An element of an array, as numpy prints it."""

    __slots__ = ()
    __repr__ = str.__str__


def _attributes(one: Any, other: Any) -> _Children | None:
    left, right = pickle_reduce(one), pickle_reduce(other)
    children: list[tuple[str | None, Any, Any]] = []
    if isinstance(one, tuple):
        names = getattr(one, "_fields", ())
        children += [(f".{name}", a, b) for name, a, b in zip(names, one, other, strict=False)]
    for index, (a, b) in enumerate(zip_longest(left, right)):
        if index == 2 and type(a) is type(b) is dict and all(type(k) is str for k in (*a, *b)):
            a, b = _without_caches(type(one), a, b)
            children += [(f".{k}", a.get(k, _MISSING), b.get(k, _MISSING)) for k in a | b]
        else:
            children.append((None, a, b))
    return children


def _without_caches(
    kind: type, one: dict[str, Any], other: dict[str, Any]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """The attributes without the cached properties that only one of two objects has computed."""
    caches = {
        name
        for name in one.keys() ^ other.keys()
        if isinstance(getattr_static(kind, name, None), cached_property)
    }
    left, right = ({k: v for k, v in each.items() if k not in caches} for each in (one, other))
    return left, right


def _excerpts(one: Any, other: Any) -> tuple[str, str, str]:
    """A slice that selects what is shown, and two texts that differ."""
    kind, other_kind = type(one), type(other)
    if kind is other_kind and kind in (str, bytes, bytearray):
        if max(len(one), len(other)) > EXCERPT:
            unequal = (n for n, (a, b) in enumerate(zip_longest(one, other)) if a != b)
            start = max(next(unequal) - EXCERPT // 2, 0)
            end = start + EXCERPT
            return f"[{start}:{end}]", repr(one[start:end]), repr(other[start:end])
        return "", repr(one), repr(other)
    left, right = brief(one), brief(other)
    if left != right and not isinstance(one, FunctionType):
        return "", left, right
    if kind is other_kind:
        return (
            "",
            left,
            "one with different code" if callable(one) else "another that looks the same",
        )
    names = [f"{module_of(each)}.{each.__name__}" for each in (kind, other_kind)]
    if names[0] == names[1]:
        return "", left, f"one of another class {names[1]}"
    return "", f"{left} of type {names[0]}", f"{right} of type {names[1]}"
