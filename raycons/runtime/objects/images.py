"""A copy of the object as bytes, and the fields that it loses on the way.

Some classes of libraries, such as `Counter` and numpy's arrays, don't pickle the attributes of a
subclass. An image adds these where it can. For the others, it lists some of the objects, so that
the restored ones can be compared with the live ones. A class with its own `__getstate__` or
`__setstate__` is trusted, because it may drop a cache on purpose.
"""

import contextlib
import copyreg
import io
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property
from inspect import getattr_static
from types import FunctionType
from typing import Any, NamedTuple, Protocol

import msgspec

from raycons.config import MIB
from raycons.runtime.objects import classes, names
from raycons.runtime.objects.classes import ClassTable, key_of
from raycons.runtime.objects.code.member_code import ClassAttribute, MemberCode
from raycons.runtime.objects.code.unpickling import Replace, unpickle
from raycons.runtime.objects.determinism.sources import StoredSources
from raycons.runtime.objects.determinism.variables import MAKE_FUNCTION, Variables, is_variable
from raycons.runtime.objects.digests import ATOMS, content_digest, fields_of
from raycons.runtime.objects.running.timers import Stored
from raycons.runtime.objects.saving.threads import is_array, is_mapped
from raycons.runtime.serialization.pickles import DeferredCall
from raycons.runtime.serialization.round_trip import innermost_failing, raises
from raycons.runtime.serialization.type_hints import is_definition
from raycons.runtime.state_machines.kv.objects import ClassInfo
from raycons.runtime.user_code.by_value import PROTOCOL
from raycons.runtime.user_code.program import package_of

MAX_SNAPSHOT_BYTES = 256 * MIB
MAX_SAMPLES = 20  # objects of each class that are compared

Naming = Callable[[Any], tuple[str, int] | None]  # a function's key, and its depth in decorators


class Image(msgspec.Struct, frozen=True, array_like=True):
    """A copy of the object as bytes. 0.9.0 wrote the fields up to `aliases`."""

    info: ClassInfo
    bundles: tuple[bytes, ...]  # the first has the class itself
    seed: int
    id: int  # of the last call
    time_us: int
    data: bytes  # the pickled `Contents`
    aliases: dict[str, str] = {}  # of the `ClassTable`
    code_by_name: bool = False  # see `MemberCode`
    data_by_name: bool = False  # if so, other code can load `data` without the bundles
    classes: tuple[str, ...] = ()  # the keys in the table
    names: tuple[str, ...] = ()  # of the functions, modules and classes that `data` refers to
    parameters: tuple[str, ...] = ()  # see `Instance.parameters`
    sources: StoredSources | None = None  # if the code is deterministic
    orders_sets: bool = False  # the code was not deterministic yet, so `data` has builtin sets
    timers_paused_until_us: int = 0  # see `Timers.pause`


class Contents(NamedTuple):
    """What an image restores. Before format 9, it had the first two fields."""

    value: Any
    changed: dict[ClassAttribute, Any]
    deleted: Iterable[ClassAttribute] = ()
    doubtful: Mapping[ClassAttribute, int] = {}  # see `MemberCode.doubtful`
    decimal: Any = None  # the context
    timers: Iterable[Stored] = ()
    samples: Iterable[Any] = ()
    seeded: Mapping[str, Any] = {}  # see `Sources`; from format 10 on


class Dump(NamedTuple):
    """Pickled `Contents`, and what is known about the live object."""

    data: bytes
    names: frozenset[str] = frozenset()
    samples: list[dict[str, int]] = []  # noqa: RUF012  the digests of attributes that may be lost
    lost: tuple[str, ...] = ()  # class attributes that it has left out
    is_mapped: bool = False  # whether it has read an array from mapped memory


class Names(Protocol):
    """The code that an image refers to; see `MemberCode`."""

    @property
    def keys(self) -> Mapping[type, str]: ...
    def lookup(self, key: str) -> Any: ...
    def is_copy(self, code: Any) -> bool: ...
    def is_imported(self, kind: type) -> bool: ...


class SnapshotError(Exception):
    """The object cannot be pickled or loaded; the message names the field."""


def dump(
    value: Any,
    timers: list[Stored],
    code: MemberCode,
    naming: Naming | None = None,
    *,
    whole: bool = False,
    is_complete: bool = False,
) -> Dump:
    """Pickle the object by name; `whole` lifts the limit on its size. Raises SnapshotError.

    `is_complete` adds what format 10 stores, as it is for deterministic code anyway.
    """
    is_complete |= code.is_deterministic
    with code.running(only_reads=True):
        changed, deleted = code.changed_attributes(with_variables=is_complete)
    seeded = () if code.sources is None else (code.sources.seeded,)

    def attempt(attributes: dict[ClassAttribute, Any], *, completes: bool) -> Dump:
        file = _Buffer(whole)
        pickler = ImagePickler(file, code, naming, value, completes=completes)
        pickler.adds_attributes = is_complete
        pickler.variables = code.variables if is_complete and naming is None else None
        head = value, attributes, deleted, code.doubtful(attributes), code.decimal, timers
        pickler.dump((*head, pickler.samples, *seeded))
        left_out = [
            code.label(at) for at in changed if not (at in attributes or is_variable(at[0]))
        ]
        found = frozenset(pickler.names), pickler.digests, tuple(left_out), pickler.is_mapped
        return Dump(file.getvalue(), *found)

    with code.running(only_reads=True), _naming_failure(value, code):
        try:
            return attempt(changed, completes=True)
        except SnapshotError, MemoryError:
            raise
        except Exception:  # noqa: BLE001  what pickle alone would leave out must prevent no snapshot
            needed, fails = code.changed_data(code.by_key), failing(code.dumps)
            kept = {at: it for at, it in changed.items() if at in needed or not fails(it)}
            return attempt(kept, completes=False)


def dump_as_released(value: Any, code: MemberCode, keys: Iterable[str]) -> Dump:
    """Pickle the object as 0.9.0 does, whose copy began with the classes of these keys."""
    file = _Buffer(whole=False)
    with _naming_failure(value, code):
        pickler = names.ValuePickler(file, code.is_copy, code.keys.get, by_name=False)
        pickler.dump((value, code.changed_data(keys)))
    return Dump(file.getvalue())


def load(
    data: bytes, table: ClassTable, replace: Replace | None = None, *, orders_sets: bool = False
) -> Contents:
    """Load an image's data; see `unpickle`."""
    return Contents(*unpickle(data, table, replace, orders_sets=orders_sets))


def lost_fields(dumped: Dump, restored: Contents) -> tuple[str, ...]:
    """The attributes that differ between the live object and the one that was restored."""
    lost = {*dumped.lost}
    for digests, sample in zip(dumped.samples, restored.samples, strict=True):
        fields = vars(sample)
        for name, digest in digests.items():
            if name not in fields or (
                digest and content_digest(fields[name], restored.value) != digest
            ):
                lost.add(f"{type(sample).__name__}.{name}")
    return tuple(sorted(lost))


class ImagePickler(names.ValuePickler):
    """Refers to the program's code by name, and notes these names. `root` is the object."""

    def __init__(
        self, file: Any, code: Names, naming: Naming | None, root: Any, *, completes: bool
    ) -> None:
        super().__init__(file, code.is_copy, code.keys.get, by_name=True)
        self.names: set[str] = set()
        self.samples: list[Any] = []
        self.digests: list[dict[str, int]] = []
        self.is_mapped = False  # see `Dump`
        self.adds_attributes = False  # also to the classes of installed packages
        self.variables: Variables | None = None  # which the reader has, too
        self._code, self._root, self._completes = code, root, completes
        self._naming = naming or self._own_name
        self._sampled: Counter[type] = Counter()

    def reduce_code(self, part: Any) -> Any:
        is_class = isinstance(part, type)
        if not is_class and (named := self._naming(part)) is not None:
            self.names.add(named[0])
            return names._function, named
        if is_class and self._code.is_imported(part):
            self.names.add(key_of(part))
            return names._imported, (key_of(part),)
        reduced = super().reduce_code(part)
        if self.variables is not None and type(part) is FunctionType and is_definition(reduced):
            reduced = _with_shared_globals(reduced, self.variables.key_of(part.__globals__))
        key = self._code.keys.get(part) if is_class else names.name_of(part)
        if key is not None and reduced is not NotImplemented and (is_class or len(reduced) > 2):
            self.names.add(key)
            if type(part) is FunctionType and getattr(reduced[0], "__name__", "") == MAKE_FUNCTION:
                # Another Python loads no state of a function, which is where its real name is.
                code, variables, _, *rest = reduced[1]
                name = f"{key} {names.settings_digest(part)}"
                return reduced[0], (code, variables, name, *rest), *reduced[2:]
        return reduced

    def _own_name(self, code: Any) -> tuple[str, int] | None:
        if (key := names.name_of(code)) is None:
            return None
        chain = names.unwrapping(self._code.lookup(key))
        return next(((key, depth) for depth, each in enumerate(chain) if each is code), None)

    def reducer_for(self, part: Any) -> Callable[[Any], Any] | None:
        reduce = self._reducer_for(part)
        if not is_array(part):
            return reduce

        def reduce_array(array: Any) -> Any:
            self.is_mapped = self.is_mapped or is_mapped(array)
            return NotImplemented if reduce is None else reduce(array)

        return reduce_array

    def _reducer_for(self, part: Any) -> Callable[[Any], Any] | None:
        usual, kind = super().reducer_for(part), type(part)
        own = [
            each for each in kind.__mro__ if each in self._code.keys or self._code.is_imported(each)
        ]
        if usual or not own or not hasattr(part, "__dict__") or kind in copyreg.dispatch_table:
            return usual
        hooks = {"__reduce__", "__reduce_ex__", "__getstate__"}
        author = next(each for each in kind.__mro__ if not hooks.isdisjoint(vars(each)))
        if author is object or any({"__getstate__", "__setstate__"} & {*vars(it)} for it in own):
            return None
        is_standard = author not in own and package_of(author.__module__) in sys.stdlib_module_names
        # The attributes that a library keeps for itself may differ in an equal object.
        mentioned = {name for each in own for name in _attributes_in(each)}
        private = {name for it in kind.__mro__ if it not in own for name in _attributes_in(it)}
        private -= mentioned
        # In an upgrade, the program's own `__reduce__` decides what the new version keeps.
        adds = self.adds_attributes and (author not in own or self.variables is not None)

        def reduce(value: Any) -> Any:
            reduced = value.__reduce_ex__(PROTOCOL)
            if isinstance(reduced, str) or not vars(value):
                return reduced
            make, arguments, state, items, pairs = (*reduced, None, None, None)[:5]
            if state is None and is_standard and self._completes:
                return make, arguments, vars(value), items, pairs, _set_attributes
            pickled = state if type(state) is dict else {}
            if adds and self._completes and len(reduced) < 6:
                added = {
                    name: field
                    for name, field in vars(value).items()
                    if name not in private
                    and pickled.get(name, pickled) is not field
                    and (type(field) in ATOMS or content_digest(field, self._root))
                }
                pickled = pickled | added
                if added:
                    both = state, added
                    reduced = make, arguments, both, items, pairs, _set_state_and_attributes
            self._sample(value, vars(value).keys() - private if adds else mentioned, pickled)
            return reduced

        return reduce

    def _sample(self, value: Any, mentioned: set[str], state: dict[Any, Any]) -> None:
        kind = type(value)
        if self._sampled[kind] < MAX_SAMPLES and not any(value is it for it in self.samples):
            self._sampled[kind] += 1
            self.samples.append(value)
            self.digests.append(
                {
                    name: content_digest(field, self._root)
                    for name, field in vars(value).items()
                    if name in mentioned
                    and state.get(name, state) is not field
                    and not isinstance(getattr_static(kind, name, None), cached_property)
                }
            )


def _attributes_in(kind: type) -> Iterator[str]:
    for each in vars(kind).values():
        for function in names.unwrapping(each):
            if type(function) is FunctionType:
                yield from function.__code__.co_names


def _with_shared_globals(reduced: Any, key: str | None) -> Any:
    """Let a stored lambda or closure use the variables of its module, instead of copies."""
    make, arguments, state, *rest = reduced
    if key is None or getattr(make, "__name__", "") != MAKE_FUNCTION:
        return reduced
    code, _, *others = arguments
    shared = DeferredCall(classes._namespace, key)
    return make, (code, shared, *others), (state[0], state[1] | {"__globals__": {}}), *rest


# Stored pickles have the names of the next two functions.


def _set_attributes(value: Any, attributes: dict[str, Any]) -> None:
    vars(value).update(attributes)


def _set_state_and_attributes(value: Any, parts: tuple[Any, dict[str, Any]]) -> None:
    state, attributes = parts
    if state is not None and hasattr(value, "__setstate__"):
        value.__setstate__(state)
    elif state is not None:
        fields, slots = state if type(state) is tuple else (state, {})
        vars(value).update(fields or {})
        for name, field in slots.items():
            setattr(value, name, field)
    vars(value).update(attributes)


@contextlib.contextmanager
def _naming_failure(value: Any, code: MemberCode) -> Iterator[None]:
    try:
        yield
    except SnapshotError, MemoryError:
        raise
    except Exception as error:
        part, fails = failing_part(value, code.dumps), failing(code.dumps)
        if not fails(value):
            changed = code.changed_data(code.by_key).items()
            part = next((code.label(at) for at, it in changed if fails(it)), part)
        raise SnapshotError(f"{part} cannot be pickled: {error}") from error


def failing_part(value: Any, attempt: Callable[[Any], object]) -> str:
    """The field of an object for which `attempt` raises, such as `Bank.locks["ann"]`."""
    name = type(value).__name__
    try:
        fields = fields_of(value)
        # A field that refers back to the object fails because of another one.
        found = [innermost_failing(each, failing(attempt)) for each in fields.values()]
        failed = [
            (part is value or getattr(part, "__self__", None) is value, field, place)
            for field, (place, part) in zip(fields, found, strict=True)
            if failing(attempt)(part)
        ]
    except Exception:  # noqa: BLE001  its `__getstate__` raises, or a call has changed it
        return name
    if not failed:
        return name
    _, field, place = min(failed)
    return f"{name}.{field}{place.removeprefix('value')}"


def failing(attempt: Callable[[Any], object]) -> Callable[[Any], bool]:
    """A test whether `attempt` raises for a value."""
    return lambda part: type(part) not in ATOMS and raises(attempt, part)


class _Buffer(io.BytesIO):
    """Pickle calls `write` for every 64 KiB, and other threads can run during Python code."""

    def __init__(self, whole: bool) -> None:
        super().__init__()
        self._whole = whole

    def write(self, data: Any, /) -> int:
        if not self._whole and self.tell() > MAX_SNAPSHOT_BYTES:
            raise SnapshotError(f"the object is larger than {MAX_SNAPSHOT_BYTES // MIB} MiB")
        return super().write(data)
