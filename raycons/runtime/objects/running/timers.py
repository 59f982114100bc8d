"""The timers of an object. They are part of its state, and run through the log.

The leader proposes one `RunTimer` for each timer that is due. That operation names no timer, but
runs whichever is first at its place in the log. So a timer that was replaced or cancelled meanwhile
does not run, and no member has to compare pickles of arguments.

A timer that kills the members is seldom the only one. So once it is dropped, all timers pause,
which lets an upgrade through. They resume with that upgrade, or else after `PAUSE_US`.
"""

import gc
import inspect
import math
from collections import Counter
from collections.abc import Callable, Iterable
from copy import deepcopy
from itertools import count
from typing import Any, NamedTuple

from sortedcontainers import SortedList

from raycons.errors import BadArgument, BadValueType
from raycons.runtime.objects.digests import ATOMS, complete_digest
from raycons.runtime.serialization import type_hints
from raycons.runtime.user_code.by_value import CODE
from raycons.util.formatting import brief

MAX_TIMERS = 1_000_000
PAUSE_US = 120_000_000  # part of the log's format

Arguments = tuple[Any, ...]
Stored = tuple[Any, ...]  # a `Timer` in a snapshot, and its digest if it has one
Key = tuple[str, Arguments]

MAX_SEARCHED = 10_000  # parts of a call's arguments


class Timer(NamedTuple):
    """A call that is due at a replicated time."""

    due_us: int
    method: str
    arguments: Arguments


class Timers:
    """Timers in the order in which they run: by their time, and then as they were set.

    `dumps` raises for arguments that a snapshot could not hold.
    """

    gets_copies = True  # of the callers' arguments; if not, it acts as if it did

    def __init__(self, dumps: Callable[[Any], object], stored: Iterable[Stored] = ()) -> None:
        self.paused_until_us = 0  # 0: none was dropped since the last one ran
        self._dumps = dumps
        self._numbers = count()
        self._by_call: dict[Key, tuple[int, int, str, Arguments]] = {}
        # Of the timers with a caller's argument that equals no copy of itself, when they were set:
        self._digests: dict[Key, int] = {}
        self._digest_counts: Counter[int] = Counter()
        for due_us, method, arguments, *digest in stored:
            self._by_call[method, arguments] = due_us, next(self._numbers), method, arguments
            self._note_digest((method, arguments), *digest)
        self._order = SortedList(self._by_call.values())
        self._checked: set[tuple[str, int]] = set()  # methods that take so many arguments

    def __len__(self) -> int:
        return len(self._order)

    @property
    def next_us(self) -> int | None:
        """When the first one is due."""
        return max(self._order[0][0], self.paused_until_us) if self._by_call else None

    def stored(self) -> list[Stored]:
        """All of them, in order."""
        stored: list[Stored] = [(due_us, method, given) for due_us, _, method, given in self._order]
        if not self._digests:
            return stored
        return [(*it, self._digests[it[1:]]) if it[1:] in self._digests else it for it in stored]

    def count_due(self, time_us: int) -> int:
        return int(self._order.bisect_left((time_us + 1,))) * (time_us >= self.paused_until_us)

    def take_due(self, time_us: int) -> Timer | None:
        """Remove and return the first one, if it is due."""
        if not self._order or self._order[0][0] > time_us or time_us < self.paused_until_us:
            return None
        self.paused_until_us = 0
        due_us, _, method, arguments = self._order.pop(0)
        self._by_call.pop((method, arguments), None)
        self._forget_digest((method, arguments))
        return Timer(due_us, method, arguments)

    def pause(self) -> None:
        """One was dropped. The pause counts from the `Skip`, which may be hours later."""
        self.paused_until_us = 2**62

    def note_skip(self, time_us: int) -> None:
        if self.paused_until_us:
            self.paused_until_us = time_us + PAUSE_US

    def set(
        self, owner: Any, method: Any, due_us: int, arguments: Arguments, given: Any = ()
    ) -> None:
        """Add a timer, or replace the one with this method and these arguments.

        `given` has the arguments of the running call.
        """
        key = _key(owner, method, arguments)
        if (key[0], len(arguments)) not in self._checked:
            _check_call(owner, key[0], arguments)
            self._checked.add((key[0], len(arguments)))
        if not ATOMS.issuperset(map(type, arguments)):
            try:
                self._dumps(arguments)
            except Exception as error:
                text = f"the arguments of a timer must be picklable: {error}"
                raise BadValueType(text) from error
        if len(self._by_call) >= MAX_TIMERS and key not in self._by_call:
            raise BadArgument(
                f"the object has {MAX_TIMERS:,} timers, which is the limit: keep the deadlines in "
                "a field, and set one timer for the earliest"
            )
        digest = self._digests.get(key, 0) if self._digests else 0
        if unequal := self._without_equality(key, given):
            digest = complete_digest(key)
            if self._digest_counts[digest]:
                raise _no_equality("replace", key, unequal[0])
        self._remove(key)
        self._note_digest(key, digest)
        self._by_call[key] = entry = due_us, next(self._numbers), *key
        self._order.add(entry)

    def cancel(self, owner: Any, method: Any, arguments: Arguments, given: Any = ()) -> None:
        """Remove the timer with this method and these arguments, if there is one; see `set`."""
        key = _key(owner, method, arguments)
        if unequal := self._without_equality(key, given):
            raise _no_equality("cancel", key, unequal[0])
        self._remove(key)

    def rebind(self, owner: Any) -> None:
        """After an upgrade, give each timer the name that `set` would, as for an alias."""
        methods = {method: getattr(owner, method, None) for method, _ in self._by_call}
        names = {old: _name_of(owner, it) or old for old, it in methods.items()}
        for due_us, number, method, arguments in [*self._order]:
            if names[method] != method:
                self._remove((method, arguments))
                self._remove(key := (names[method], arguments))
                self._by_call[key] = entry = due_us, number, *key
                self._order.add(entry)

    def check(self, owner: Any) -> None:
        """Raise BadArgument if a new version could not run one of them."""
        calls = {(method, len(arguments)): arguments for method, arguments in self._by_call}
        for (method, _), arguments in calls.items():
            if not callable(getattr(owner, method, None)):
                raise BadArgument(
                    f"a timer still calls {type(owner).__name__}.{method}, which this version "
                    f"lacks: keep that name, if only as an alias, as in `{method} = _new_name`"
                )
            _check_call(owner, method, arguments)

    def _without_equality(self, key: Key, given: Any) -> list[Any]:
        is_found = self.gets_copies and key in self._by_call
        return [] if is_found else _without_equality(key[1], given)

    def _remove(self, key: Key) -> None:
        if (entry := self._by_call.pop(key, None)) is not None:
            self._order.remove(entry)
            self._forget_digest(key)

    def _note_digest(self, key: Key, digest: int = 0) -> None:
        if digest:
            self._digests[key] = digest
            self._digest_counts[digest] += 1

    def _forget_digest(self, key: Key) -> None:
        if self._digests and (digest := self._digests.pop(key, 0)):
            self._digest_counts[digest] -= 1
            if not self._digest_counts[digest]:
                del self._digest_counts[digest]


def _without_equality(arguments: Arguments, given: Any) -> list[Any]:
    """Those of a timer's arguments that the caller has sent, and that equal no copy of them."""
    wanted = [each for each in arguments if type(each) not in ATOMS]
    if not (wanted and given):
        return []
    for each in wanted:  # the loop appends to it
        if isinstance(each, tuple | frozenset):
            wanted += [it for it in each if type(it) not in ATOMS]
    parts, seen = [given], {id(given)}
    for part in parts:  # likewise
        if len(parts) < MAX_SEARCHED and not isinstance(part, CODE):
            found = {id(it): it for it in gc.get_referents(part) if id(it) not in seen}
            parts += found.values()
            seen.update(found)
    return [each for each in wanted if id(each) in seen and deepcopy(each) != each]


def _no_equality(verb: str, key: Key, argument: Any) -> BadValueType:
    return BadValueType(
        f"cannot {verb} the timer {key[0]}, because each call gets a copy of its arguments, and a "
        f"{type(argument).__name__} does not equal its copy: pass an id to the timer, or define "
        "__eq__ and __hash__"
    )


def _key(owner: Any, method: Any, arguments: Arguments) -> Key:
    if (name := _name_of(owner, method)) is None:
        raise BadValueType(
            f"a timer needs a method of the replicated {type(owner).__name__}, such as "
            f"self._expire, not {brief(method)}"
        )
    try:
        hash(arguments)
    except TypeError as error:
        raise BadValueType(f"the arguments of a timer must be hashable: {error}") from None
    if any(isinstance(each, float) and math.isnan(each) for each in arguments):
        raise BadArgument("the argument of a timer is NaN, which equals no other argument")
    return name, arguments


def _name_of(owner: Any, method: Any) -> str | None:
    """The name under which the object's class has this method; usually its own."""

    def has(name: str) -> bool:
        return callable(getattr(type(owner), name, None)) and getattr(owner, name) == method

    if has(own := getattr(method, "__name__", "")):
        return own
    return next(filter(has, dir(type(owner))), None) if callable(method) else None


def _check_call(owner: Any, name: str, arguments: Arguments) -> None:
    method, where = getattr(owner, name), f"{type(owner).__name__}.{name}"
    kinds = inspect.iscoroutinefunction, inspect.isasyncgenfunction, inspect.isgeneratorfunction
    if any(is_kind(method) for is_kind in kinds):
        raise BadValueType(f"a timer needs a plain method, but {where} is a generator or async")
    try:
        type_hints.signature(method).bind(*arguments)
    except TypeError as error:
        raise BadValueType(
            f"a timer cannot call {where} with {brief(arguments)}: {error}"
        ) from None
    except ValueError:
        pass  # it is a method of a builtin type
