"""One version of the program's code in a member: its classes, its functions and its settings."""

import contextlib
import decimal
import io
import pickle
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from copy import copy
from decimal import getcontext, setcontext
from importlib import import_module
from pkgutil import resolve_name
from types import MethodWrapperType, ModuleType
from typing import Any, NamedTuple, cast

from raycons.runtime.objects.classes import ClassTable
from raycons.runtime.objects.code import modules
from raycons.runtime.objects.code.bundles import Manifest, manifest_of
from raycons.runtime.objects.code.packages import check_package, member_digest
from raycons.runtime.objects.code.unpickling import needs_ordering, unpickle
from raycons.runtime.objects.determinism import sets, substitutes
from raycons.runtime.objects.determinism.references import replace_in_packages
from raycons.runtime.objects.determinism.sources import Sources, active, switch_zone
from raycons.runtime.objects.determinism.variables import Variables, is_namespace, is_variable
from raycons.runtime.objects.digests import ATOMS, content_digest, digest_of, uncached_digest
from raycons.runtime.objects.names import ValuePickler, find_function
from raycons.runtime.objects.running.recursion import is_stack_overflow
from raycons.runtime.serialization.bytecode import check_pickle_version
from raycons.runtime.serialization.classes import needs_definition
from raycons.runtime.serialization.origins import MAIN
from raycons.runtime.user_code.by_value import CODE
from raycons.runtime.user_code.program import is_built_on, may_be_missing, package_of
from raycons.util.nesting import on_large_stack

ClassAttribute = tuple[str, str]  # the key of a class or of an owner of `variables`, and a name

_METHODS = (*substitutes.BOUND_FUNCTIONS, MethodWrapperType)


class _Defined(NamedTuple):
    """A class attribute as the code defines it."""

    value: Any
    content: int  # its digest; 0 for code
    outline: int  # the same without the contents of other packages' objects


class MemberCode(ClassTable):
    """The table of a member's copy. Its first bundle has the replicated class.

    `by_name` is False if an entry before format 9 has installed it. Such code runs as in 0.9.0.
    With `is_deterministic`, it follows the rules of format 10; see `determinism`.
    """

    def __init__(self, bundle: bytes, *, by_name: bool, is_deterministic: bool = False) -> None:
        super().__init__()
        self.by_name = by_name
        self.is_deterministic = self.is_strict = is_deterministic
        self.sources: Sources | None = None  # its `Instance` sets them, if it is deterministic
        self.variables = Variables(is_deterministic=is_deterministic)
        self.watched: list[tuple[Mapping[str, Any], str]] = []  # what a query could change
        self.manifest = manifest_of(bundle) if by_name else Manifest()
        self.origins: dict[str, bytes] = {}  # the bundle that has defined each class
        self.names: dict[str, Any] = {}  # functions, modules and other variables, by key
        self.namespaces: modules.Namespaces = {}
        self.decimal = _decimal_context(self.manifest.decimal) if by_name else None
        self.imported = ""  # the package of the replicated class, if the member imports it
        self._defined: dict[ClassAttribute, _Defined] = {}
        self._is_inside: dict[str, bool] = {}  # whether a package is built on that one
        self._missing: dict[str, type] = {}
        modules.clean_up()  # this code may import a package that other code had a copy of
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
        known = {at for at, _ in self.variables.items()}
        with self.running():
            contents = super().add(bundle)
        added = {key: kind for key, kind in self.by_key.items() if key not in self.origins}
        for key, kind in added.items():
            self.origins[key] = bundle
            for name, value in _attributes_of(kind):
                self._defined[key, name] = _Defined(value, *_digests_of(value))
        self.variables.find_closures()
        for at, value in self.variables.items():
            if at not in known:
                self._defined[at] = _Defined(value, *_digests_of(value))
        owners: dict[str, Mapping[str, Any]] = {at: vars(kind) for at, kind in self.by_key.items()}
        owners |= {**self.variables.namespaces, **self.variables.closures}
        self.watched[:] = [
            (owners[key], name)
            for (key, name), defined in self._defined.items()
            if key in owners and not (_is_code(defined.value) or _is_constant(name, defined.value))
        ]
        self._show(added.items())
        return contents

    def load_bundle(self, bundle: bytes) -> Any:
        loaders = self.variables.loaders()

        def replace(module: str, name: str) -> Any:
            return loaders.get(name) if module.startswith("cloudpickle.") else None

        if not self.is_deterministic:
            return unpickle(bundle, self, replace)
        if b"numpy" in bundle:  # a method may import it
            import_module("numpy")
        with substitutes.installed():
            contents = unpickle(bundle, self, replace, orders_sets=True, defines_code=True)
            replace_in_packages(bundle)
        return contents

    def loads(self, data: bytes) -> Any:
        """See ClassTable. This is for a program's pickles, whose sets need an order."""
        if self.is_deterministic and needs_ordering(data):
            return unpickle(data, self, orders_sets=True)
        return super().loads(data)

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
        for name in ("bundles", "by_key", "keys", "distinct", "origins", "watched", "_defined"):
            setattr(table, name, copy(getattr(self, name)))
        table.variables = self.variables.copy()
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
        return find_function(key, self.names, self.by_key)

    def namespace(self, key: str) -> dict[str, Any]:
        return self.variables.namespaces[key]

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
        _ResultPickler(file, self.is_copy, self.keys.get, by_name=by_name).dump(value)
        return file.getvalue()

    def is_copy(self, code: Any) -> bool:
        """Whether a function or module is the program's, although `running` shows it by name."""
        if isinstance(code, ModuleType):
            return code.__name__ in self.namespaces and sys.modules.get(code.__name__) is not code
        name = getattr(code, "__qualname__", code.__name__).partition(".")[0]
        return not isinstance(code, type) and name in self.namespaces.get(code.__module__, ())

    def running(
        self, *, only_reads: bool = False, prepare: Callable[[Sources], None] | None = None
    ) -> CodeScope:
        """Inside `with`, this thread has the program's modules, rules for decimals and sources.

        A block that only reads gets a copy of the sources once it needs them, after `prepare`.
        """
        return CodeScope(self, only_reads, prepare)

    # --- class attributes and variables -----------------------------------------------------------

    def changed_attributes(
        self, *, with_variables: bool = False
    ) -> tuple[dict[ClassAttribute, Any], list[ClassAttribute]]:
        """The class attributes that calls have changed, and those that they have deleted.

        Deterministic code always includes the variables, except those that cannot be pickled.
        """
        present, with_variables = self._attributes(), with_variables or self.is_deterministic
        if with_variables:
            present |= dict(self.variables.items())
        changed = {
            at: value
            for at, value in present.items()
            if (old := self._defined.get(at)) is None
            or (value is not old.value if _is_code(value) else _content(value) != old.content)
        }
        local = [at for at in changed if is_variable(at[0]) and not self._can_store(changed[at])]
        # A flag that says that such a variable has been set up must be lost together with it.
        flags = self.variables.assigned_with({name for _, name in local})
        local += [
            at for at in changed if is_variable(at[0]) and at[1] in flags and changed[at] is True
        ]
        gone = [at for at in self._defined if at not in present and not is_variable(at[0])]
        return {at: value for at, value in changed.items() if at not in local}, gone

    def _can_store(self, value: Any) -> bool:
        with contextlib.suppress(Exception):
            super().loads(self.dumps(value, by_name=self.by_name))
            return True
        return False

    def locate(
        self, at: ClassAttribute, find: Callable[[str], type | None]
    ) -> ClassAttribute | None:
        """Where this code has an attribute or variable of other code; `find` looks up classes."""
        key, name = at
        owner = self.variables.successor(*at) if is_variable(key) else self.keys.get(find(key))  # type: ignore[arg-type]
        return None if owner is None else (owner, name)

    def assign(self, at: ClassAttribute, value: Any) -> None:
        """Give a class attribute or a variable its stored value."""
        if is_variable(at[0]):
            self.variables.assign(*at, value)
        else:
            setattr(self.by_key[at[0]], at[1], value)

    def label(self, at: ClassAttribute) -> str:
        """The name of a class attribute or a variable for the user."""
        key, name = at
        if is_variable(key):
            return name if is_namespace(key) else f"{key.partition(':')[2]}.{name}"
        return f"{self.by_key[key].__name__}.{name}"

    def doubtful(self, changed: Mapping[ClassAttribute, Any]) -> dict[ClassAttribute, int]:
        """Those `changed` attributes that may differ only in caches.

        Each has the `definition` that this code gives it.
        """
        return {
            at: old.content
            for at, value in changed.items()
            if (old := self._defined.get(at))
            and old.outline
            and old.outline in (digest_of(value), uncached_digest(value))
        }

    def definition(self, at: ClassAttribute) -> int | None:
        """A digest of the value that the code gives an attribute; None if it gives none."""
        defined = self._defined.get(at)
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


class CodeScope:
    """See `MemberCode.running`. Every entry and query pays for it, so it calls few functions."""

    __slots__ = ("_code", "_only_reads", "_outer", "_prepare", "sources")

    def __init__(
        self, code: MemberCode, only_reads: bool, prepare: Callable[[Sources], None] | None
    ) -> None:
        self._code, self._only_reads, self._prepare = code, only_reads, prepare
        self.sources = None if only_reads else code.sources

    def __enter__(self) -> None:
        code, outer_sources = self._code, active.sources
        sources, rules, outer_rules, zone = code.sources, code.decimal, None, None
        if sources is not None:
            substitutes.install()
            active.sources = self._find_sources
            if sources.zone:
                zone = (switch_zone(sources.zone.decode()),)
        if rules is not None:
            outer_rules = getcontext()
            setcontext(rules.copy() if self._only_reads else rules)
        self._outer = modules.show(code.namespaces), sources, outer_sources, outer_rules, zone

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        namespaces, sources, outer_sources, outer_rules, zone = self._outer
        if outer_rules is not None:
            if not self._only_reads:
                self._code.decimal = getcontext()  # a method may have replaced it
            setcontext(outer_rules)
        if sources is not None:
            active.sources = outer_sources
            if zone is not None:
                switch_zone(*zone)
            substitutes.uninstall()
        modules.hide(namespaces)

    def _find_sources(self) -> Sources:
        if self.sources is None:
            self.sources = cast(Sources, self._code.sources).copy()
            if self._prepare is not None:
                self._prepare(self.sources)
        return self.sources


class _ResultPickler(ValuePickler):
    """Gives callers builtin sets."""

    def reducer_for(self, part: Any) -> Callable[[Any], Any] | None:
        if type(part) is sets.OrderedSet:
            return lambda items: (set, (), [*items], None, None, set.update)
        return super().reducer_for(part)

    def reduce_code(self, part: Any) -> Any:
        if part is sets.OrderedSet or part is sets.OrderedFrozenSet:
            return resolve_name, (f"builtins:{part.__name__}",)
        return super().reduce_code(part)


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


def _state_of(value: Any) -> Any:
    """The object of a bound method, as in `next_id = count().__next__`; else the value."""
    owner = value.__self__ if type(value) in _METHODS else None
    return value if owner is None or isinstance(owner, CODE) else owner


def _is_code(value: Any) -> bool:
    value = _state_of(value)
    return isinstance(value, (*CODE, substitutes.Substitute)) or hasattr(type(value), "__get__")


def _is_constant(name: str, value: Any) -> bool:
    return name.isupper() and (type(value) in ATOMS or isinstance(value, tuple | frozenset))


def _content(value: Any) -> int:
    return 0 if _is_code(value) else content_digest(_state_of(value))


def _digests_of(value: Any) -> tuple[int, int]:
    return (0, 0) if _is_code(value) else (_content(value), digest_of(_state_of(value)))
