"""Makes one list of inputs of the iterables that `map` has got, and a function of its `key`.

With several iterables, an input is a plain tuple with an item of each. Workers pass these to the
function as its arguments, and so does `key_function`.
"""

import inspect
import math
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from operator import length_hint
from typing import Any

from raycons.arguments import check_int
from raycons.errors import BadArgument
from raycons.features.user_functions.kinds import is_callable_class
from raycons.runtime.serialization import type_hints
from raycons.util.formatting import brief

Key = Callable[..., object] | str | None

_POSITIONAL = inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD
# For inputs that do not know their length, such as a generator.
MAX_INPUTS = 5_000_000
MAX_BYTES = 2 << 30


class _Several:
    def __init__(self, iterables: Sequence[Any]) -> None:
        self.iterables = iterables

    def __length_hint__(self) -> Any:
        known = [hint for each in self.iterables if (hint := length_hint(each, -1)) >= 0]
        return min(known, default=NotImplemented)


class _Zipped(_Several):
    def __iter__(self) -> Iterator[tuple[Any, ...]]:
        return zip(*self.iterables, strict=False)


class _AsyncZipped(_Several):
    async def __aiter__(self) -> AsyncIterator[tuple[Any, ...]]:
        sources = [
            aiter(each if isinstance(each, AsyncIterable) else _as_async(each))
            for each in self.iterables
        ]
        with suppress(StopAsyncIteration):
            while True:
                yield tuple([await anext(each) for each in sources])


async def _as_async(values: Iterable[Any]) -> AsyncIterator[Any]:
    for each in values:
        yield each


def zipped(iterables: Sequence[Any]) -> Any:
    """The inputs. As with Python's `map`, they end with the shortest iterable.

    >>> list(zipped(["ab", range(9)])), zipped(["ab"])
    ([('a', 0), ('b', 1)], 'ab')
    """
    if len(iterables) == 1:
        return iterables[0]
    for each in iterables:
        if not (isinstance(each, Iterable | AsyncIterable) or hasattr(each, "__getitem__")):
            raise BadArgument(
                f"map takes one iterable per argument of the function, not {brief(each)}: pass "
                "options as keywords, and bind constants with functools.partial"
            )
    is_async = any(isinstance(each, AsyncIterable) for each in iterables)
    return (_AsyncZipped if is_async else _Zipped)(iterables)


def iterables_of(inputs: object) -> Sequence[Any]:
    """The inverse of `zipped`."""
    return inputs.iterables if isinstance(inputs, _Several) else [inputs]


def key_function(key: Key, count: int, files: Sequence[int] = ()) -> Callable[[Any], object] | None:
    """What returns the key of an input of `count` iterables; raises BadArgument.

    `files` are the positions of the iterables with files, whose paths are the default keys.

    >>> key_function("id", 1)({"id": 7}), key_function(max, 2)((3, 4))
    (7, 4)
    """
    if key is None:
        if not files:
            return None
        return str if count == 1 else lambda values: str(values[files[0]])
    if isinstance(key, str):
        return partial(_field, key) if count == 1 else lambda values: _field(key, values[0])
    if not callable(key):
        raise BadArgument(f"key is {brief(key)}; expected a function, or the name of a field")
    return key if count == 1 else lambda values: key(*values)


def _field(name: str, value: Any) -> object:
    try:
        return value[name]  # first: the attributes of a row of pandas hide some of its fields
    except TypeError, LookupError, ValueError:
        found = getattr(value, name, _field)
    if callable(found):  # also a method, such as a dictionary's `items`
        raise BadArgument(f"key is {name!r}, but the input {brief(value)} has no such field")
    return found


def parameter_names(code: Any, count: int) -> tuple[str, ...]:
    """A name for each of `count` iterables, which tables show; () for a single one.

    >>> parameter_names(lambda question, answer: 0, 2), parameter_names(max, 2)
    (('question', 'answer'), ('input_0', 'input_1'))
    """
    if count == 1:
        return ()
    names = []
    with suppress(TypeError, ValueError):  # some builtins have no signature
        if is_callable_class(code):
            kind: Any = code.func if isinstance(code, partial) else code
            code = partial(kind.__call__, None)
        found = type_hints.signature(code).parameters.values()
        names = [each.name for each in found if each.kind in _POSITIONAL]
    return tuple(names[:count] if len(names) >= count else (f"input_{n}" for n in range(count)))


class InputLimit:
    """Counts the inputs of one `map`, and stops endless ones before they fill the disks."""

    def __init__(self, inputs: object = (), max_inputs: Any = None) -> None:
        """See `cluster.map` for both; raises BadArgument."""
        self.is_exceeded = False
        self._count = self._size_bytes = 0
        self._max_inputs = self._max_bytes = math.inf
        if max_inputs is not None:
            count = check_int("max_inputs", max_inputs, hint="0 means no limit")
            self._max_inputs = count or math.inf
        elif length_hint(inputs, -1) < 0:
            self._max_inputs, self._max_bytes = MAX_INPUTS, MAX_BYTES

    def count(self, size_bytes: int) -> None:
        """Count the next input; raises BadArgument if it is one too many."""
        self._count += 1
        self._size_bytes += size_bytes
        if self._count > self._max_inputs:
            raise self._exceeded(f"{self._max_inputs:,} inputs")
        if self._size_bytes > self._max_bytes:
            raise self._exceeded(f"{self._max_bytes / (1 << 30):g} GiB")

    def _exceeded(self, limit: str) -> BadArgument:
        self.is_exceeded = True
        return BadArgument(
            f"the inputs did not end after {limit}, so their units were cancelled. For work that "
            "keeps arriving, use a queue: cluster.queue(name). If the inputs are finite, increase "
            "max_inputs= and call map again"
        )
