"""Finds what the names in an old object mean in a new version of the code.

A name that the new code has means the same thing there. A class or function that is gone continues
in a new one of its name in another module, and without one it keeps its old code. If there is more
than one candidate, or that code needs another Python, nothing can take its place.
"""

import contextlib
import types
from collections.abc import Callable, Collection, Mapping
from typing import Any, NoReturn

from raycons.errors import BadArgument
from raycons.runtime.objects.classes import ClassTable
from raycons.runtime.objects.code.member_code import MemberCode, import_named, stand_in
from raycons.runtime.objects.determinism.variables import MAKE_FUNCTION
from raycons.runtime.objects.images import Contents
from raycons.runtime.objects.names import method_of, name_of, settings_digest, unwrapping
from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.user_code.by_value import FUNCTIONS

_FUNCTIONS = (*FUNCTIONS, types.ModuleType)
_QUALNAME = 12  # its position among the arguments of `CodeType`


class Rebinding(ClassTable):
    """The table with which the `new` code loads an object of the `old` code.

    Args:
        new: gets the aliases of moved classes, and the old classes that the object still needs.
        classes: the keys in the old table.
        aliases: those of the old table.
        names: the keys of the old code's other things, as far as they are known.
        old: None if this process cannot load it.
        is_strict: see ClassTable.
    """

    def __init__(
        self,
        new: MemberCode,
        classes: Collection[str],
        aliases: Mapping[str, str],
        names: Collection[str],
        old: MemberCode | None,
        *,
        is_strict: bool,
    ) -> None:
        super().__init__()
        self.is_strict = is_strict
        self.changed: dict[Any, str] = {}  # what has lost its name, by `id` or key
        self.unusable: dict[Any, str] = {}  # what stands in for old bytecode, likewise
        self.redefined: set[str] = set()  # warnings about class attributes
        self._new, self._old = new, old
        self._classes, self._names = classes, {*classes, *names}
        named = {**new.names, **new.by_key}
        self._new_classes = {key: it for key, it in named.items() if isinstance(it, type)}
        self._new_functions = {key: it for key, it in named.items() if isinstance(it, _FUNCTIONS)}
        self._functions: dict[str, Any] = {}
        self._found: dict[str, Any] = {}
        self._alive: list[Any] = []  # so that no `id` is used twice
        for key in classes:
            kind = None
            with contextlib.suppress(BadArgument):  # unless the object needs it
                kind = self._successor(key, self._new_classes)
            if key not in new.by_key and kind in new.keys:
                new.aliases[key] = new.keys[kind]
        self._gone = {*classes} - new.by_key.keys() - new.aliases.keys()
        for earlier, key in aliases.items():
            new.aliases.setdefault(earlier, new.aliases.get(key, key))

    def keep_classes(self, used: Collection[str]) -> None:
        """Give the new code the old definitions of those `used` classes that it lacks."""
        assert self._old is not None
        self._names.update(used)
        lacking = [
            key for key in self._gone & {*used} if not self._candidates(key, self._new_classes)
        ]
        self._new.distinct |= self._gone
        for bundle in self._old.bundles:
            if any(self._old.origins[key] is bundle for key in lacking):
                self._new.add(bundle)
        self._new.distinct &= self._new.by_key.keys()
        for key in lacking:
            self._found[key] = kind = self._new.by_key[key]
            self.note_renamed(kind, f"the class {_label(key)}, which keeps its old code")

    def find(self, key: str) -> type | None:
        """See ClassTable. Raises BadArgument if the name is ambiguous."""
        if key not in self._found:
            is_imported = key not in self._classes and key not in self._new_classes
            kind = (is_imported and import_named(key)) or self._successor(key, self._new_classes)
            self._found[key] = kind or self._note_unusable(
                stand_in(key), f"the class {_label(key)}"
            )
        found: type = self._found[key]
        return found

    def find_imported(self, key: str) -> type | None:
        return self.find(key)

    def owner(self, key: str) -> type | None:
        """The class that takes over the attributes that calls have changed in this one."""
        return self._new.by_key.get(self._new.aliases.get(key, key)) or self._new.by_key.get(key)

    def without_redefined(self, contents: Contents) -> Contents:
        """Let an edited class attribute win over one that may never have been changed."""
        changed = {**contents.changed}
        for (key, name), old in contents.doubtful.items():
            at = self._new.locate((key, name), self.owner)
            if at is not None and self._new.definition(at) not in (None, old):
                del changed[key, name]
                self.redefined.add(
                    f"{self._new.label(at)} has its new definition, without any changes that "
                    "calls have made to its contents"
                )
        return contents._replace(changed=changed)

    def lookup(self, key: str) -> Any:
        return self._function(key) or self._stale(f"the function {_label(key)}")

    def note_renamed(self, value: object, what: str) -> None:
        self._alive.append(value)
        self.changed[id(value)] = what

    def naming(self, code: Any) -> tuple[str, int] | None:
        """How a pickle refers to an old function or module; None: it keeps its code."""
        old = self._old
        assert old is not None
        if (key := name_of(code)) is None:
            return None
        if (new := self._function(key)) is None:
            depth = None
        else:
            # A member that has restored a snapshot of 0.9.0 has only copies of the old functions.
            was = old.lookup(key) if old.by_name else None
            likeness = _place(code), settings_digest(code)
            is_named = was is code or (was is not None and _depth(was, key, *likeness) == 0)
            depth = 0 if is_named else _depth(new, key, *likeness, was)
        if depth is None and _module(key) in {MAIN, *map(_module, self._names)}:
            self.changed[key] = f"the function {_label(key)}, which keeps its old code"
        return None if depth is None else (key, depth)

    def without_bytecode(self, module: str, name: str) -> Callable[..., Any] | None:
        """Replaces those functions of cloudpickle that would load another Python's bytecode."""

        def builtin_type(name: str) -> Any:
            return (lambda *parts: parts[_QUALNAME]) if name == "CodeType" else getattr(types, name)

        def make_function(place: str, _: Any, name: str | None, *__: Any) -> Any:
            key, _, settings = (name or "").partition(" ")
            new = self._function(key) if key else None
            if new and (depth := _depth(new, key, place, int(settings))) is not None:
                return [*unwrapping(new)][depth]
            return self._stale(f"the function {place}")

        replaced: dict[str, Callable[..., Any]] = {
            "_builtin_type": builtin_type,
            MAKE_FUNCTION: make_function,
            "_function_setstate": lambda *_: None,
        }
        return replaced.get(name) if module.startswith("cloudpickle.") else None

    def _function(self, key: str) -> Any:
        if key not in self._functions:
            (owner, _, name), found = key.rpartition("."), None
            with contextlib.suppress(BadArgument):  # an ambiguous function keeps its code
                if key in self._new_functions or ":" not in owner:
                    found = self._successor(key, self._new_functions)
                elif (kind := self._successor(owner, self._new_classes)) is not None:
                    found = method_of(kind, name)
            self._functions[key] = found
        return self._functions[key]

    def _successor(self, key: str, present: Mapping[str, Any]) -> Any:
        """What has taken the place of a name; None if nothing has."""
        candidates = self._candidates(key, present)
        if not candidates:
            return None
        if len(candidates) > 1:
            raise BadArgument(
                f"{_label(key)} is gone, and it is unclear which class of this name replaces it: "
                "import the right one in the old module, so that the old name still works"
            )
        found, modules = present[candidates[0]], {_module(key), _module(candidates[0])}
        if len(modules - {MAIN}) > 1 and isinstance(found, type) and found is not self._new.kind:
            self.note_renamed(found, f"{_label(key)}, which is now {_label(candidates[0])}")
        return found

    def _candidates(self, key: str, present: Mapping[str, Any]) -> list[str]:
        """The keys that may replace this one. With a rival for the same one, there are several."""
        if key in present:
            return [key]
        name, plain = _name(key), key.partition("#")[0]
        # Not the keys of names that a module has only imported.
        new = [at for at, it in present.items() if at in self._new.by_key or at == name_of(it)]
        new = [at for at in new if name and _name(at) == name and at not in self._names]
        new = [at for at in new if ("#" in at) == ("#" in key)] or new
        if not new:
            return [] if plain == key else self._candidates(plain, present)
        main = [at for at in new if present[at] is self._new.kind]
        alike = [at for at in new if _module(at).split(".")[-1] == _module(key).split(".")[-1]]
        gone = self._names - present.keys()
        rivals = [at for at in gone if _name(at) == name and at.partition("#")[0] != plain]
        return main or (alike if len(alike) == 1 else new + rivals)

    def _stale(self, what: str) -> Callable[..., NoReturn]:
        def refuse(*_: Any, **__: Any) -> NoReturn:
            raise BadArgument(f"{what} has code that cannot run here: assign it again")

        stale: Callable[..., NoReturn] = self._note_unusable(refuse, what)
        return stale

    def _note_unusable(self, value: Any, what: str) -> Any:
        self._alive.append(value)
        self.unusable[id(value)] = what
        return value


def succeed_as_released(new: MemberCode, old: MemberCode, old_key: str, new_key: str) -> None:
    """The rule of 0.9.0: a class continues the one of its name, and all others are kept."""
    new.aliases[old_key] = new_key
    for key in (*old.aliases, *old.by_key):
        name = getattr(old.find(key), "__name__", "")
        alike = [at for at, kind in new.by_key.items() if kind.__name__ == name and "#" not in at]
        if len(alike) == 1 and key not in new.by_key:
            new.aliases[key] = alike[0]
    for bundle in old.bundles:
        new.add(bundle)


def _depth(new: Any, key: str, place: str, settings: int, was: Any = None) -> int | None:
    """Which function within the decorators of `new` replaces an old one; None if none does.

    A loop or a decorator can make several functions of one name, which differ in their `settings`.
    These may have changed only if the name `was` known to mean the old one.
    """
    name, chain = key.partition(":")[2], [*unwrapping(new)]
    depth = next((at for at, it in enumerate(chain) if _place(it) == place), None)
    if depth is None and place != name:
        return None
    alike = [it for it in (chain[depth or 0], *unwrapping(was)) if settings_digest(it) == settings]
    return depth or 0 if alike or (place == name and "." in name) else None  # or it is a method


def _place(code: Any) -> str:
    """Where the source defines a function, whatever name a decorator has given it."""
    return str(getattr(getattr(code, "__code__", None), "co_qualname", ""))


def _module(key: str) -> str:
    return key.partition(":")[0]


def _name(key: str) -> str:
    return key.partition(":")[2].partition("#")[0].rpartition(".")[2]


def _label(key: str) -> str:
    return key.partition("#")[0].removeprefix(f"{MAIN}:").replace(":", ".")
