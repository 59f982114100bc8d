"""One version of the program's code in a member: its classes, its functions and its settings."""

import contextlib
import decimal
import io
import pickle
import sys
from collections.abc import Iterable, Iterator, Mapping
from copy import copy
from importlib import import_module
from types import ModuleType
from typing import Any, NamedTuple

from raycons.runtime.objects.classes import ClassTable
from raycons.runtime.objects.code import modules
from raycons.runtime.objects.code.bundles import Manifest, manifest_of
from raycons.runtime.objects.code.packages import check_package, member_digest
from raycons.runtime.objects.digests import content_digest, digest_of
from raycons.runtime.objects.names import ValuePickler, find_function
from raycons.runtime.objects.running.recursion import is_stack_overflow
from raycons.runtime.serialization.bytecode import check_pickle_version
from raycons.runtime.serialization.classes import needs_definition
from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.user_code.by_value import CODE
from raycons.runtime.user_code.program import is_built_on, may_be_missing, package_of
from raycons.util.nesting import on_large_stack

ClassAttribute = tuple[str, str]  # the key of a class, and a name


class _Defined(NamedTuple):
    """A class attribute as the code defines it."""

    value: Any
    content: int  # its digest; 0 for code
    outline: int  # the same without the contents of other packages' objects


class MemberCode(ClassTable):
    """The table of a member's copy. Its first bundle has the replicated class.

    `by_name` is False if an entry before format 9 has installed it. Such code runs as in 0.9.0.
    """

    def __init__(self, bundle: bytes, *, by_name: bool) -> None:
        super().__init__()
        self.by_name = by_name
        self.manifest = manifest_of(bundle) if by_name else Manifest()
        self.origins: dict[str, bytes] = {}  # the bundle that has defined each class
        self.versions = self.manifest.versions  # also of the classes that callers have sent
        self.names: dict[str, Any] = {}  # functions, modules and other variables, by key
        self.namespaces: modules.Namespaces = {}
        self.decimal = _decimal_context(self.manifest.decimal) if by_name else None
        self.imported = ""  # the package of the replicated class, if the member imports it
        self._defined: dict[ClassAttribute, _Defined] = {}
        self._is_inside: dict[str, bool] = {}  # whether a package is built on that one
        self._missing: dict[str, type] = {}
        check_members_can_load(bundle)
        for package in self.manifest.copied:  # for the parts that the bundle lacks
            member_digest(package)
            with contextlib.suppress(Exception):
                import_module(package)
        self.kind, *others = self.add(bundle)
        if by_name and others and type(others[-1]) is dict:
            self.names = others[-1]
            self._show(self.names.items())
        if self.kind not in self.keys:
            package = package_of(self.kind.__module__)
            if may_be_missing(package):
                self.imported = package
                member_digest(package)

    def add(self, bundle: bytes) -> Any:
        """See ClassTable."""
        with self.running():
            contents = super().add(bundle)
        added = {key: kind for key, kind in self.by_key.items() if key not in self.origins}
        for key, kind in added.items():
            self.origins[key] = bundle
            for name, value in _attributes_of(kind):
                self._defined[key, name] = _Defined(value, *_digests_of(value))
        self._show(added.items())
        versions = manifest_of(bundle).versions
        self.versions = self.versions | {key: versions[key] for key in added if key in versions}
        return contents

    def _show(self, named: Iterable[tuple[str, Any]]) -> None:
        """Add to the namespaces. A query's copy of the table shares them, so they are replaced."""
        if not self.by_name:
            return
        spaces = {module: {**variables} for module, variables in self.namespaces.items()}
        for key, value in named:
            module, _, name = key.partition(":")
            if _is_imported_as(value, module, name):
                continue
            while module and module not in spaces:  # `import a.b` needs `a`, too
                spaces[module], module = {}, module.rpartition(".")[0]
            if name.isidentifier():
                spaces[key.partition(":")[0]][name] = value
        modules.replace(self.namespaces, spaces)
        self.namespaces = spaces

    def copy(self) -> MemberCode:
        """A table with the same classes, to which others can be added."""
        table = copy(self)
        for name in ("bundles", "by_key", "keys", "distinct", "origins", "_defined"):
            setattr(table, name, copy(getattr(self, name)))
        return table

    def find_imported(self, key: str) -> Any:
        """See ClassTable. A new release of the package may lack the class."""
        return import_named(key) or self._missing.setdefault(key, stand_in(key))

    def is_imported(self, kind: type) -> bool:
        """Whether a class is from the `imported` package, or from one that is built on it."""
        if not self.imported:
            return False
        package = package_of(kind.__module__)
        if package not in self._is_inside:
            self._is_inside[package] = is_built_on(package, {self.imported})
        is_inside = package == self.imported or self._is_inside[package]
        return is_inside and (kind in self._missing.values() or not needs_definition(kind))

    def lookup(self, key: str) -> Any:
        """See ClassTable."""
        return find_function(key, self.names, self.by_key)

    def dumps(self, value: Any, *, by_name: bool = False) -> bytes:
        """A pickle for a caller, which has only the names of the table's classes."""
        try:
            return self._dumps(value, by_name)
        except (RecursionError, pickle.PicklingError) as error:
            if not is_stack_overflow(error):
                raise

        def dumps_on_thread(value: Any) -> bytes:
            with self.running(only_reads=True):
                return self._dumps(value, by_name)

        return on_large_stack(dumps_on_thread, value)  # so that all members agree on the outcome

    def _dumps(self, value: Any, by_name: bool) -> bytes:
        file = io.BytesIO()
        ValuePickler(file, self.is_copy, self.keys.get, by_name=by_name).dump(value)
        return file.getvalue()

    def is_copy(self, code: Any) -> bool:
        """Whether a function or module is the program's, although `running` shows it by name."""
        if isinstance(code, ModuleType):
            return code.__name__ in self.namespaces and sys.modules.get(code.__name__) is not code
        name = getattr(code, "__qualname__", code.__name__).partition(".")[0]
        return not isinstance(code, type) and name in self.namespaces.get(code.__module__, ())

    def running(self, *, only_reads: bool = False) -> _Running:
        """Inside `with`, this thread has the program's modules and its rules for decimals."""
        return _Running(self, only_reads)

    # --- class attributes -------------------------------------------------------------------------

    def changed_attributes(self) -> tuple[dict[ClassAttribute, Any], list[ClassAttribute]]:
        """The class attributes that calls have changed, and those that they have deleted."""
        present = self._attributes()
        changed = {
            at: value
            for at, value in present.items()
            if (old := self._defined.get(at)) is None
            or (value is not old.value if _is_code(value) else content_digest(value) != old.content)
        }
        return changed, [at for at in self._defined if at not in present]

    def doubtful(self, changed: Mapping[ClassAttribute, Any]) -> dict[ClassAttribute, int]:
        """Those `changed` attributes that may differ only in a library's caches.

        Each has the `definition` that this code gives it.
        """
        return {
            at: old.content
            for at, value in changed.items()
            if (old := self._defined.get(at)) and old.outline and digest_of(value) == old.outline
        }

    def definition(self, kind: type, name: str) -> int | None:
        """A digest of the value that the code gives a class attribute; None if it gives none."""
        defined = self._defined.get((self.keys[kind], name))
        return None if defined is None else defined.content

    def changed_data(self, classes: Iterable[str]) -> dict[ClassAttribute, Any]:
        """The attributes that 0.9.0 takes for changed, which are all outside these `classes`."""
        known = {*classes}
        return {
            at: value
            for at, value in self._attributes().items()
            if not (callable(value) or hasattr(value, "__get__"))
            and not (
                at[0] in known
                and at in self._defined
                and digest_of(value) == self._defined[at].outline
            )
        }

    def _attributes(self) -> dict[ClassAttribute, Any]:
        return {
            (key, name): value
            for key, kind in self.by_key.items()
            for name, value in _attributes_of(kind)
        }


class _Running:
    __slots__ = ("_code", "_decimal", "_only_reads", "_outer")

    def __init__(self, code: MemberCode, only_reads: bool) -> None:
        self._code, self._only_reads = code, only_reads

    def __enter__(self) -> None:
        code = self._code
        self._outer = modules.show(code.namespaces)
        if code.decimal is not None:
            self._decimal = decimal.getcontext()
            decimal.setcontext(code.decimal.copy() if self._only_reads else code.decimal)

    def __exit__(self, *exception: object) -> None:
        if self._code.decimal is not None:
            if not self._only_reads:
                self._code.decimal = decimal.getcontext()  # a method may have replaced it
            decimal.setcontext(self._decimal)
        modules.hide(self._outer)


def _is_imported_as(value: Any, module: str, name: str) -> bool:
    """Whether this is no copy, but what an installed module has."""
    real = sys.modules.get(module)
    if not name or not isinstance(real, ModuleType):
        return value is real
    return module != MAIN and object.__getattribute__(real, "__dict__").get(name) is value


def check_members_can_load(bundle: bytes) -> None:
    """Raise PythonMismatch or PackageMismatch if the code needs another Python or package."""
    check_pickle_version(bundle)
    manifest = manifest_of(bundle)
    check_package(manifest.imported, manifest.imported_digest)


def decimal_settings(context: decimal.Context) -> dict[str, Any]:
    """The rules of a context as plain data."""
    names = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp")
    traps = sorted(signal.__name__ for signal, is_set in context.traps.items() if is_set)
    return {name: getattr(context, name) for name in names} | {"traps": traps}


def _decimal_context(settings: dict[str, Any]) -> decimal.Context:
    if not settings:
        return decimal.Context()
    traps: Any = [getattr(decimal, name) for name in settings["traps"]]
    return decimal.Context(**settings | {"traps": traps})


def import_named(key: str) -> Any:
    """The class or function with this key in an installed package, or None."""
    with contextlib.suppress(AttributeError, ModuleNotFoundError):
        module, _, name = key.partition(":")
        found: Any = import_module(module)
        for part in name.split("."):
            found = getattr(found, part)
        return found
    return None


def stand_in(key: str) -> type:
    """A class without methods, whose instances have the stored fields of a class that is gone."""
    module, _, name = key.partition(":")

    def set_fields(self: object, **fields: Any) -> None:
        vars(self).update(fields)

    attributes = {"__module__": module, "__qualname__": name, "__init__": set_fields}
    return type(name.rpartition(".")[2], (), attributes)


def _attributes_of(kind: type) -> Iterator[tuple[str, Any]]:
    """The attributes of a class, which a call may change like a field."""
    if not hasattr(kind, "__members__"):  # an enum
        for name, value in vars(kind).items():
            if not (name.endswith("__") or name == "_abc_impl"):
                yield name, value


def _is_code(value: Any) -> bool:
    return isinstance(value, CODE) or hasattr(type(value), "__get__")


def _digests_of(value: Any) -> tuple[int, int]:
    return (0, 0) if _is_code(value) else (content_digest(value), digest_of(value))
