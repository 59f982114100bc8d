"""Pickles `itertools.count`, and loads the other iterators of `itertools` that are already stored.

Python pickled them all until 3.13, each as a call of its class and often a state.

A counter is still stored in that form. The reducer applies to the whole process, because Ray
pickles the classes of actors and the functions of tasks itself.

The other iterators can no longer show or set their state. Each loads as a `StoredIterator`, which
can be stored again: a replicated object that cannot be pickled cannot be upgraded either.
"""

import copyreg
import gc
import io
import itertools
import operator
import pickle
import re
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Self

_TEE_BLOCK = 57  # values in each link of the buffer that the iterators of a `tee` share


def _reduce_count(counter: Any) -> tuple[Any, ...]:
    # A counter holds its next value as an object, unless that is a small integer and the step is 1.
    _, *numbers = gc.get_referents(counter)
    if len(numbers) == 1:
        numbers = [int(repr(counter).removeprefix("count(").removesuffix(")"))]
    return itertools.count, tuple(numbers)


copyreg.dispatch_table.setdefault(itertools.count, _reduce_count)


def is_refusal(error: Exception) -> bool:
    """Whether pickle raised this error for an iterator of `itertools`."""
    return "cannot pickle 'itertools." in str(error)


class StoredIterator:
    """Continues an iterator from its pickled arguments and state. Stored pickles have this name.

    The method with the name of the iterator's class takes the arguments, and returns the next item.
    """

    def __init__(self, name: str, *arguments: Any) -> None:
        self.name, self.arguments = name, arguments
        self.state: Any = None
        self._rest: Iterator[Any] | None = None  # see `_select`

    def __reduce__(self) -> tuple[Any, ...]:
        return StoredIterator, (self.name, *self.arguments), self.state

    def __setstate__(self, state: Any) -> None:
        self.state = state

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return getattr(self, f"_{self.name}")(*self.arguments)

    def _stateless(self, *arguments: Any) -> Any:
        return next(getattr(itertools, self.name)(*arguments))

    _compress = _filterfalse = _starmap = _stateless

    def _zip_longest(self, *sources: Any) -> Any:
        return next(itertools.zip_longest(*sources, fillvalue=self.state))

    def _repeat(self, item: Any, times: int | None = None) -> Any:
        if times is not None:
            if times <= 0:
                raise StopIteration
            self.arguments = item, times - 1
        return item

    def _cycle(self, source: Any) -> Any:
        saved, is_complete = self.state = self.state or ([], False)
        for item in source:
            if not is_complete:
                saved.append(item)
            return item
        self.arguments, self.state = (source := iter(saved),), (saved, True)
        return next(source)

    def _chain(self, *sources: Any) -> Any:
        self.state = self.state or (iter(sources),)  # the later sources, and the present one
        while True:
            for item in itertools.chain(*self.state[1:]):
                return item
            self.state = self.state[0], iter(next(self.state[0]))

    def _islice(self, source: Any, *bounds: Any) -> Any:
        part, taken = slice(*bounds), self.state or 0
        start = part.start or 0
        if part.stop is not None and start >= part.stop:
            raise StopIteration
        item = next(islice(source, start - taken, None))
        self.arguments, self.state = (
            (source, start + (part.step or 1), part.stop, part.step),
            start + 1,
        )
        return item

    def _accumulate(self, source: Any, function: Any = None, has_total: bool = False) -> Any:
        total = next(source)
        if has_total or self.state is not None:
            total = (function or operator.add)(self.state, total)
        self.arguments, self.state = (source, function, True), total
        return total

    def _dropwhile(self, predicate: Any, source: Any) -> Any:
        item = next(source if self.state else itertools.dropwhile(predicate, source))
        self.state = True
        return item

    def _takewhile(self, predicate: Any, source: Any) -> Any:
        if not self.state and predicate(item := next(source)):
            return item
        self.state = True
        raise StopIteration

    def _product(self, *pools: Any) -> Any:
        return self._select(pools, itertools.product(*(range(len(pool)) for pool in pools)))

    def _combinations(self, pool: Any, length: int) -> Any:
        if self.state and type(self.state[0]) is tuple:  # a permutation's indices, and its cycles
            self.state = self.state[0][:length]
        indices = getattr(itertools, self.name)(range(len(pool)), length)
        return self._select([pool] * length, indices)

    _combinations_with_replacement = _permutations = _combinations

    def _select(self, pools: Iterable[Any], indices: Iterator[Any]) -> Any:
        """The state has the indices of the last result."""
        if self._rest is None:
            self._rest = indices
            if self.state is not None:
                operator.indexOf(indices, self.state)
        self.state = next(self._rest)
        return tuple(map(operator.getitem, pools, self.state, strict=True))

    def _groupby(self, *_: Any) -> Any:
        """The state has the key and the value that were read ahead, and the key of the group."""
        if self.state is None:
            self.state = *self._read_ahead(), None
        else:
            while not self.state[:-1] or self.state[0] == self.state[-1]:
                self.state = *self._read_ahead(), self.state[-1]
        key, value, _ = self.state
        self.state = key, value, key
        return key, StoredIterator("grouper", self, key)

    def _grouper(self, parent: StoredIterator, key: Any) -> Any:
        *ahead, group = parent.state or (key,)
        found, value = ahead or parent._read_ahead()
        if found != key:
            parent.state = found, value, group
            raise StopIteration
        parent.state = (group,)
        return value

    def _read_ahead(self) -> tuple[Any, Any]:
        source, key = self.arguments
        value = next(source)
        return value if key is None else key(value), value

    def _tee(self, _: Any) -> Any:
        block, index = self.state
        source, values, link = block.arguments
        if index == _TEE_BLOCK:
            link = link or StoredIterator(block.name, source, [], None)
            block.arguments, self.state = (source, values, link), (link, 0)
            return next(self)
        if index == len(values):
            values.append(next(source))
        self.state = block, index + 1
        return values[index]


_OF_SEQUENCES = ("product", "permutations", "combinations", "combinations_with_replacement")
_OF_ITERATORS = (
    *("accumulate", "chain", "compress", "cycle", "dropwhile", "filterfalse", "groupby"),
    *("islice", "starmap", "takewhile", "zip_longest"),
)
_NAMES = (*_OF_SEQUENCES, *_OF_ITERATORS, "repeat", "_grouper", "_tee", "_tee_dataobject")
# One of the names, then MEMOIZE, perhaps the header of a FRAME, and STACK_GLOBAL.
_CLASS = re.compile(rb"(?:%b)\x94(?:\x95.{8})?\x93" % "|".join(_NAMES).encode(), re.DOTALL)


def may_contain_iterator(data: bytes) -> bool:
    """Whether a pickle may need `loads`."""
    return b"itertools" in data and _CLASS.search(data) is not None


def loads(data: bytes, find_class: Callable[[str, str], Any] | None = None) -> Any:
    """As `pickle.loads`, but much slower. `find_class` replaces that of the unpickler."""
    unpickler: Any = Unpickler(io.BytesIO(data))
    if find_class is not None:
        unpickler.find_class = find_class
    return unpickler.load()


class Unpickler(pickle._Unpickler):
    """Replaces calls of the classes, but not the classes themselves, which a function may use."""

    def _load_call(self: Any) -> None:
        kind, arguments = self.stack[-2:]
        if type(kind) is type and kind.__module__ == "itertools" and kind.__name__ in _NAMES:
            if kind.__name__ in _OF_ITERATORS:  # a program's own reducer may have passed lists
                arguments = [iter(it) if isinstance(it, Iterable) else it for it in arguments]
            self.stack[-2:] = StoredIterator, (kind.__name__.lstrip("_"), *arguments)
        self.load_reduce()

    dispatch = pickle._Unpickler.dispatch | {pickle.REDUCE[0]: _load_call}
