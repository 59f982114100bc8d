"""The functions of `time`, `datetime`, `random`, `uuid` and numpy that use a call's `sources`.

Between `install` and `uninstall`, they take the place of the real ones in their modules, so they
also reach installed packages. They call the real ones unless this thread is running a method.
Replacing `os.urandom` covers `secrets`, `uuid4` and the seeds of numpy's new generators.
"""

import ctypes
import gc
import os
import random
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, date, datetime
from functools import partial, wraps
from importlib import import_module
from pkgutil import resolve_name
from types import BuiltinFunctionType, MethodType, ModuleType
from typing import Any

from raycons.runtime.objects.determinism.sources import Caller, Sources, active, find_caller
from raycons.util import thread_locks

BOUND_FUNCTIONS = BuiltinFunctionType, MethodType
_NUMPY = "numpy.random"
_UUID_EPOCH = 0x01B21DD213814000  # 1970, in steps of 100 ns since 1582
_WRAPPED = "sleep", "localtime", "gmtime", "ctime", "asctime", "strftime"  # see `_clocks`
_DATE_METHODS = "now", "utcnow", "today"

_lock = thread_locks.Lock()
_users = 0
_is_lasting = _has_numpy = False
_fakes: dict[ModuleType, dict[str, Callable[..., Any]]] = {}
_replaced: dict[ModuleType, dict[str, Any]] = {}
_by_real: dict[int, Substitute] = {}  # by `id`


class Substitute:
    """`fake` gets the sources, the caller and the arguments. Like a builtin, this never binds."""

    def __init__(self, real: Any, fake: Callable[..., Any], reduced: tuple[Any, ...]) -> None:
        self.real, self._fake, self._reduced = real, fake, reduced
        self.__name__, self.__qualname__ = real.__name__, real.__qualname__

    def __call__(self, /, *arguments: Any, **keywords: Any) -> Any:
        """Call one of the two."""
        if (sources := active.sources) is None or (caller := find_caller()) is None:
            return self.real(*arguments, **keywords)
        return self._fake(sources(), caller, *arguments, **keywords)

    def __reduce__(self) -> tuple[Any, ...]:
        return self._reduced

    def __repr__(self) -> str:
        return repr(self.real)


def install() -> None:
    """Put the substitutes into their modules, until `uninstall` has been called as often."""
    global _users, _has_numpy
    if _is_lasting and (_has_numpy or "numpy" not in sys.modules):
        return
    with _lock:
        _users += 1
        if not _fakes:
            _add_standard_library()
        if not _has_numpy and "numpy" in sys.modules:
            _has_numpy = True
            _add_numpy()
        for module in _fakes.keys() - _replaced.keys():
            variables, _replaced[module] = vars(module), {}
            for name in _fakes[module]:
                real = variables[name]
                if substitute := _by_real.get(id(real)) or _make(module, name, real):
                    _replaced[module][name], variables[name] = real, substitute


def install_for_good() -> None:
    """In a member's process. Packages then find the substitutes when they are imported."""
    global _is_lasting
    install()
    _is_lasting = True


def uninstall() -> None:
    """Undo `install`."""
    global _users
    if _is_lasting:
        return
    with _lock:
        _users -= 1
        while _replaced and not _users:
            module, variables = _replaced.popitem()
            vars(module).update(variables)


@contextmanager
def installed() -> Iterator[None]:
    """`install` and `uninstall` around a block."""
    install()
    try:
        yield
    finally:
        uninstall()


@contextmanager
def using(sources: Sources) -> Iterator[None]:
    """A block in which this thread gets the date and random numbers from these sources."""
    with installed():
        outer, active.sources = active.sources, lambda: sources
        try:
            yield
        finally:
            active.sources = outer


def substitute_for(value: Any) -> Any:
    """The substitute for a real function, or else the value itself. Call `install` first."""
    owner = value.__self__ if type(value) is BuiltinFunctionType else None
    if isinstance(owner, type) and issubclass(owner, date) and value.__name__ in _DATE_METHODS:
        return getattr(owner, value.__name__)
    return _by_real.get(id(value), value)


def reduce_function(function: Any) -> Any:
    """Pickle a function of these modules by name. Pickle would copy a global generator."""
    owner, numpy = function.__self__, sys.modules.get(f"{_NUMPY}.mtrand")
    if owner is random._inst:
        return resolve_name, (f"random:{function.__name__}",)
    if numpy is not None and owner is numpy._rand:
        return resolve_name, (f"{_NUMPY}:{function.__name__}",)
    # While a substitute has its name, pickle would refuse the real function.
    substitute = _by_real.get(id(function)) if _users else None
    return NotImplemented if substitute is None else substitute.__reduce__()


def set_builtin_attribute(kind: type, name: str, value: Any) -> None:
    """As `setattr`, for a class that is written in C."""
    gc.get_referents(vars(kind))[0][name] = value
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))


def _make(module: ModuleType, name: str, real: Any) -> Substitute | None:
    """None if a test has put a mock in the function's place, which then stays."""
    defining = getattr(real, "__func__", real)
    homes = None, module.__name__, os.name, "_random", f"{_NUMPY}.mtrand"
    if getattr(real, "__name__", "") != name.lstrip("_") or defining.__module__ not in homes:
        return None
    fake, reduced = _fakes[module][name], (resolve_name, (f"{module.__name__}:{name}",))
    _by_real[id(real)] = Substitute(
        real, partial(fake, real) if name in _WRAPPED else fake, reduced
    )
    return _by_real[id(real)]


def _add_standard_library() -> None:
    _fakes[time] = _clocks()
    _fakes[os] = _fakes[import_module(os.name)] = {"urandom": Sources.draw}
    _fakes[random] = _methods_of(random, random._inst, random.Random) | {"_urandom": Sources.draw}
    _fakes[uuid] = {"uuid1": _uuid1, "uuid6": _uuid6, "uuid7": _uuid7}
    # The following stay, because Python stops optimizing a class that keeps changing.
    for kind, name in zip((datetime, datetime, date), _DATE_METHODS, strict=True):
        set_builtin_attribute(kind, name, _DateMethod(vars(kind)[name]))
    real_seed = random.Random.seed

    @wraps(real_seed)
    def seed(self: random.Random, a: Any = None, version: int = 2) -> None:
        real_seed(self, os.urandom(32) if a is None and active.sources else a, version)

    random.Random.seed = seed  # type: ignore[method-assign]


def _add_numpy() -> None:
    module = import_module(_NUMPY)

    def make(seed: bytes) -> Any:
        return module.RandomState(memoryview(seed).cast("I").tolist())

    _fakes[module] = _methods_of(module, module.mtrand._rand, make)


def _methods_of(
    module: ModuleType, generator: Any, make: Callable[[bytes], Any]
) -> dict[str, Callable[..., Any]]:
    """The fakes for the functions of a module that use its global generator."""

    def call(name: str, sources: Sources, caller: Caller, /, *given: Any, **named: Any) -> Any:
        own = sources.generator(module.__name__, caller, make)
        if name in ("seed", "setstate", "set_state"):
            sources.seeded[module.__name__] = own
        return getattr(own, name)(*given, **named)

    return {name: partial(call, name) for name in module.__all__ if hasattr(generator, name)}


def _seconds(sources: Sources, caller: Caller) -> float:
    return sources.read_us(caller) / 1e6


def _clocks() -> dict[str, Callable[..., Any]]:
    """The fakes for `time`. Those in `_WRAPPED` first get the real function."""

    def monotonic_ns(sources: Sources, caller: Caller) -> int:
        return 1000 * (sources.read_us(caller) - round(sources.monotonic_origin_s * 1e6))

    def perf_counter_ns(sources: Sources, caller: Caller) -> int:
        """It ticks a little for each function, which may divide by a duration."""
        return monotonic_ns(sources, caller) + 10 * min(sources.count("tick", caller), 99)

    def sleep(real: Any, sources: Sources, _: Caller, seconds: float) -> None:
        real(seconds)
        sources.note_sleep(float(seconds))

    def convert(real: Any, sources: Sources, caller: Caller, seconds: float | None = None) -> Any:
        return real(_seconds(sources, caller) if seconds is None else seconds)

    def asctime(real: Any, sources: Sources, caller: Caller, *given: Any) -> Any:
        return real(*given or [time.localtime(_seconds(sources, caller))])

    def strftime(real: Any, sources: Sources, caller: Caller, format: str, *given: Any) -> Any:
        return asctime(partial(real, format), sources, caller, *given)

    return {
        "time": _seconds,
        "time_ns": lambda *asker: 1000 * Sources.read_us(*asker),
        "monotonic": lambda *asker: monotonic_ns(*asker) / 1e9,
        "perf_counter": lambda *asker: perf_counter_ns(*asker) / 1e9,
        **dict.fromkeys(("localtime", "gmtime", "ctime"), convert),
        **{it.__name__: it for it in (monotonic_ns, perf_counter_ns, sleep, asctime, strftime)},
    }


class _DateMethod:
    """Takes the place of a class method of `datetime` or `date`."""

    def __init__(self, real: Any) -> None:
        self._real = real

    def __get__(self, _: Any, kind: Any) -> Any:
        real = self._real.__get__(None, kind)
        if not _users:
            return real
        return Substitute(real, partial(self._read, kind), (getattr, (kind, real.__name__)))

    def _read(self, kind: Any, sources: Sources, caller: Caller, tz: Any = None) -> Any:
        seconds = _seconds(sources, caller)
        if self._real.__name__ == "utcnow":
            return kind.fromtimestamp(seconds, UTC).replace(tzinfo=None)
        return kind.fromtimestamp(seconds) if tz is None else kind.fromtimestamp(seconds, tz)


def _uuid1(
    sources: Sources, caller: Caller, node: int | None = None, clock_seq: int | None = None
) -> uuid.UUID:
    """With a random node, which RFC 9562 marks with the multicast bit."""
    drawn = int.from_bytes(sources.draw(caller, 8))
    steps = 10 * sources.read_us(caller) + _UUID_EPOCH + sources.count("uuid", caller)
    head = (steps & 0xFFFFFFFF) << 32 | (steps >> 32 & 0xFFFF) << 16 | steps >> 48
    sequence = (drawn >> 48 if clock_seq is None else clock_seq) & 0x3FFF
    address = (drawn | 1 << 40 if node is None else node) & 0xFFFFFFFFFFFF
    return uuid.UUID(int=head << 64 | sequence << 48 | address, version=1)


def _uuid6(sources: Sources, caller: Caller, *given: Any, **named: Any) -> uuid.UUID:
    first = _uuid1(sources, caller, *given, **named)
    head = first.time >> 12 << 16 | first.time & 0xFFF
    return uuid.UUID(int=head << 64 | first.int & (1 << 64) - 1, version=6)


def _uuid7(sources: Sources, caller: Caller) -> uuid.UUID:
    """The microseconds and a counter follow the milliseconds, so later ids sort later."""
    ms, us = divmod(sources.read_us(caller), 1000)
    count, drawn = sources.count("uuid", caller), int.from_bytes(sources.draw(caller, 5))
    return uuid.UUID(int=ms << 80 | us << 64 | count << 40 | drawn, version=7)
