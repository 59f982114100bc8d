"""Lets a method find the program's classes in `sys.modules`, as `pickle` and `typing` do.

A member's classes are copies, and it may lack their modules, or have other ones of the same names.
So while a method runs, each of these modules shows the copies to the thread of that method. Other
threads see no difference, which matters where the members are simulated in the user's process.
"""

import sys
import threading
from types import ModuleType
from typing import Any

from raycons.util import thread_locks

Namespaces = dict[str, dict[str, Any]]  # the variables of each module, by its name


class _Shown(threading.local):
    namespaces: Namespaces = {}  # noqa: RUF012  it is replaced, never changed


class _Overlay(ModuleType):
    """The class of a module while some thread shows other variables in it."""

    def __getattribute__(self, name: str) -> Any:
        own = ModuleType.__getattribute__(self, "__dict__")
        shown = _shown.namespaces.get(own.get("__name__"), {})
        if name == "__dict__" and shown:
            return own | shown
        return shown[name] if name in shown else ModuleType.__getattribute__(self, name)


_shown = _Shown()
_lock = thread_locks.Lock()
_users = 0
is_lasting = False  # whether overlays stay between calls, which saves a member time
_prepared: Namespaces | None = None  # whose overlays have stayed
_overlaid: dict[str, ModuleType] = {}
_stand_ins: dict[str, ModuleType] = {}  # for modules that this process lacks


def show(namespaces: Namespaces) -> Namespaces:
    """Show these variables to this thread, until it passes the result to `hide`."""
    global _users, _prepared
    _users += 1
    if namespaces is not _prepared:
        with _lock:
            for name in namespaces:
                module = sys.modules.get(name)
                if module is None:
                    module = sys.modules[name] = _stand_ins.setdefault(name, ModuleType(name))
                if type(module) is ModuleType:
                    module.__class__, _overlaid[name] = _Overlay, module
            _prepared = namespaces if is_lasting else None
    outer, _shown.namespaces = _shown.namespaces, namespaces
    return outer


def replace(old: Namespaces, new: Namespaces) -> None:
    """If this thread is shown the `old` variables, show it the `new` ones."""
    if _shown.namespaces is old:
        show(new)
        hide(new)


def hide(outer: Namespaces) -> None:
    """Undo `show`."""
    global _users
    _shown.namespaces = outer
    _users -= 1
    if not is_lasting:
        clean_up()


def clean_up() -> None:
    """Leave `sys.modules` as it was, unless a thread is shown something."""
    global _prepared
    with _lock:
        _prepared = None
        while _overlaid and not _users:
            name, module = _overlaid.popitem()
            module.__class__ = ModuleType
            if module is _stand_ins.get(name) is sys.modules.get(name):
                del sys.modules[name]
