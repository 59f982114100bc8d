"""Lets `multiprocessing` in a worker use the functions of the script that has sent the work.

`multiprocessing` pickles a function as its name in `__main__`. A worker has copies of the script's
functions, and another `__main__`. So the copies get their names there, which a forked child
inherits. A spawned child would import the script; it loads the same copies instead.
"""

import gc
import multiprocessing
import pickle
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import FunctionType, ModuleType
from typing import Any

from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.serialization.pickles import dumps_by_value


class Script:
    """The functions and classes of the script that some code has brought to this process."""

    def __init__(self, code: Any, load: Callable[[], Any] | None = None) -> None:
        """`load` can be pickled, and returns `code` in another process; None: pickle the code."""
        self._names = _definitions(code)
        self._load = load

    def install(self) -> None:
        """Give them their names, which other code in this process may have taken since."""
        if self._names:
            vars(sys.modules[MAIN]).update(self._names)
            # Each `Process` has a copy of this, which its child unpickles before the target.
            vars(multiprocessing.current_process())["_config"]["raycons"] = self

    @contextmanager
    def installed(self) -> Iterator[None]:
        """`install` for a while, in a process that has other work afterwards."""
        main, config = vars(sys.modules[MAIN]), vars(multiprocessing.current_process())["_config"]
        replaced = {name: main[name] for name in self._names if name in main}
        self.install()
        try:
            yield
        finally:
            for name in self._names:
                main.pop(name, None)
            main.update(replaced)
            config.pop("raycons", None)

    def __reduce__(self) -> tuple[Any, ...]:
        load = self._load
        if load is None:
            with suppress(Exception):  # a global may hold a lock by now, and the child need none
                load = partial(pickle.loads, dumps_by_value([*self._names.values()]))
        return _install_on_demand, (frozenset(self._names if load else ()), pickle.dumps(load))


def _install_on_demand(names: frozenset[str], load: bytes) -> _OnDemand:
    """Runs in a spawned child. Those of libraries need nothing of the script, and load nothing."""
    vars(sys.modules[MAIN])["__getattr__"] = on_demand = _OnDemand(names, load)
    return on_demand


class _OnDemand:
    """The `__getattr__` of `__main__` in a spawned child, and in the children of that one."""

    def __init__(self, names: frozenset[str], load: bytes) -> None:
        self._names = names
        self._load = load
        self._has_loaded = False

    def __call__(self, name: str) -> Any:
        main = vars(sys.modules[MAIN])
        if name in self._names and not self._has_loaded:
            self._has_loaded = True
            main.update(_definitions(pickle.loads(self._load)()))
        if name not in main:
            raise AttributeError(f"module {MAIN!r} has no attribute {name!r}")
        return main[name]

    def __reduce__(self) -> tuple[Any, ...]:
        return _install_on_demand, (self._names, self._load)


def _definitions(code: Any) -> dict[str, Any]:
    """The script's functions and classes that `code` refers to, also through others, by name."""
    main = vars(sys.modules[MAIN])
    found: dict[str, Any] = {}
    seen, waiting = {id(code), id(main)}, deque([code])
    while waiting:  # the nearest first: a decorator's wrapper has the name of what it wraps
        part = waiting.popleft()
        kind = type(part)  # `isinstance` would ask the user's proxies
        if issubclass(kind, ModuleType):
            continue
        if issubclass(kind, FunctionType | type):
            if part.__module__ != MAIN:
                continue
            if part.__qualname__.isidentifier():
                found.setdefault(part.__qualname__, part)
        referents = _referents(part) if kind is FunctionType else gc.get_referents(part)
        for each in referents:
            if gc.is_tracked(each) and id(each) not in seen:  # numbers and texts are not
                seen.add(id(each))
                waiting.append(each)
    return found


def _referents(function: FunctionType) -> list[Any]:
    """What a function holds, without all of a library's module if it is that one's wrapper."""
    held = [function.__closure__, function.__defaults__, function.__kwdefaults__]
    return [function.__globals__, *held] if function.__globals__.get("__name__") == MAIN else held
