"""Makes the operation that installs a user's class in the members.

Its bundle must have the class, and the classes of the first object. It also has what it can of the
other things that have a name: the functions in that object, the types in annotations that are
strings, and the present form of whatever the members' object refers to.
"""

import contextlib
import decimal
import inspect
import io
import re
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from types import ModuleType
from typing import Any, NamedTuple

from msgspec.structs import replace

from raycons.arguments import MAX_INT64, check_int
from raycons.config import MIB
from raycons.errors import BadArgument
from raycons.runtime.objects.classes import ClassTable, _named
from raycons.runtime.objects.code import checks
from raycons.runtime.objects.code.bundles import (
    BundlePickler,
    Manifest,
    is_program_class,
    manifest_of,
)
from raycons.runtime.objects.code.member_code import MemberCode, decimal_settings
from raycons.runtime.objects.code.packages import files_digest
from raycons.runtime.objects.images import ImagePickler, failing_part
from raycons.runtime.objects.names import find_function, name_of, unwrapping
from raycons.runtime.serialization.classes import (
    find_class,
    main_program_file,
    needs_definition,
    register_class,
)
from raycons.runtime.serialization.copies import NullFile
from raycons.runtime.serialization.origins import module_of
from raycons.runtime.serialization.type_hints import lazy_annotations
from raycons.runtime.state_machines.kv.objects import ClassInfo, Install
from raycons.runtime.user_code.by_value import FUNCTIONS, in_modules
from raycons.runtime.user_code.class_code import code_digest
from raycons.runtime.user_code.outline import Outline
from raycons.runtime.user_code.program import (
    can_be_copied,
    is_built_on,
    is_outside_site_packages,
    may_be_missing,
    own_packages,
    package_of,
    target_packages,
)

MAX_CODE_BYTES = 2 * MIB
MAX_INITIAL_BYTES = 12 * MIB  # with the code, it must fit into one entry


class Installation(NamedTuple):
    """An operation, and the installed packages that members need for it."""

    operation: Install
    imports: frozenset[str]


def installation(state_machine: Any, version: object = 0, seed: int = 0) -> Install:
    """The operation that installs a class or an instance. Raises BadArgument."""
    return Definition(state_machine, version, seed).first.operation


class Definition:
    """A class that can be replicated, with its first object. Raises BadArgument.

    The constructor runs here, once, so the members begin with equal objects. It may read the
    monotonic clock, so theirs continues from this one, unless the install `is_reproducible`.
    """

    def __init__(
        self,
        state_machine: Any,
        version: object = 0,
        seed: int = 0,
        *,
        is_reproducible: bool = False,
    ) -> None:
        self._origin_s = 0.0 if is_reproducible else time.time() - time.monotonic()
        number = check_int("version", version, most=MAX_INT64, hint="increase it with each change")
        kind = state_machine if isinstance(state_machine, type) else type(state_machine)
        methods, queries = checks.methods_of(kind)
        self._kind, self._seed = kind, seed
        self._value = checks.instantiate(kind) if kind is state_machine else state_machine
        self._decimal = decimal_settings(decimal.getcontext())
        digest = _released_digest(kind, self._value)
        self.info = ClassInfo(kind.__name__, number, methods, queries, digest, main_program_file())
        self.imported = self.imported_digest = ""  # as in the `Manifest`
        self._copied: tuple[str, ...] = ()
        package = package_of(module_of(kind))
        if may_be_missing(package) and not is_program_class(kind):
            with contextlib.suppress(BadArgument):
                self._copied = (package,)
                self.first = self.for_members()
                return
            self._copied, self.imported, self.imported_digest = (), package, files_digest(package)
        self.first = self.for_members()

    def for_members(
        self, names: Iterable[str] = (), file: str = "", lacking: Collection[str] = ()
    ) -> Installation:
        """The installation for members that have these names and lack these packages.

        `file` is the main program that has installed their code.
        """
        copied = (*self._copied, *(target_packages() if lacking else ()))
        present = dict(_present(names, file))
        while True:
            with own_packages(copied):
                made = self._build(copied, present, {*lacking} - {*copied})
            # These would see the installed classes, and the object would see their copies.
            dependents = [each for each in sorted(made.imports) if is_built_on(each, copied)]
            if not (self._copied and dependents):
                return made
            copied += (*dependents,)

    def edits(self, bundles: Sequence[bytes], file: str) -> list[str]:
        """What this program has changed in the members' code, such as "Bank.withdraw was changed".

        `file` is the main program that has installed their code.
        """
        manifest, table = manifest_of(bundles[0]), ClassTable()
        if manifest.imported_digest and manifest.imported_digest != files_digest(manifest.imported):
            return [f"the package {manifest.imported} is another release"]
        try:
            kind, *others = table.add(bundles[0])
        except Exception:  # noqa: BLE001  it may need a package that only the members have
            return []
        sources = manifest.sources
        for bundle in bundles[1:]:  # with the classes of arguments
            with contextlib.suppress(Exception):
                table.add(bundle)
                sources = manifest_of(bundle).sources | sources
        names = others[-1] if others and type(others[-1]) is dict else {}
        with own_packages({*manifest.copied, *self._copied}):
            held = _names_of(_contents(self._kind, self._value, can_be_copied).found)
            stored = {key: names[key] for key in held.keys() & names.keys()} | table.by_key
            ours = dict(_present(stored.keys() - {table.keys.get(kind, "")}, file))
            old = Outline([kind, *(stored[key] for key in ours)])
            return Outline([self._kind, *ours.values()]).edits(old, sources)

    def _build(
        self, copied: tuple[str, ...], present: dict[str, Any], lacking: set[str]
    ) -> Installation:
        name, contents = self._kind.__name__, _contents(self._kind, self._value, can_be_copied)
        kinds = contents.kinds
        required = checks.sendable(kinds)
        checks.check_imports(required.found)
        if missing := sorted(lacking & (required.packages | contents.packages)):
            raise BadArgument(
                f"{name} needs {', '.join(missing)}, which the members cannot import: install it "
                "on every host; nothing was changed"
            )
        what = f"the code of {name}, with the globals that it uses,"
        checks.check_size(what, required.file.getvalue(), MAX_CODE_BYTES)
        wanted = (
            _names_of([*contents.found, *contents.modules])
            | dict(_annotated(required.found))
            | present
        )
        names = _that_fit(wanted, required, lacking)
        whole = BundlePickler()
        whole.dump([*kinds, names])
        if whole.file.tell() > MAX_CODE_BYTES:
            names, whole = {}, required
        names |= _names_of([*whole.found, *whole.modules])
        sources = Outline([*kinds, *whole.keys, *contents.found]).sources()
        manifest = Manifest(
            copied, self.imported, self.imported_digest, self._decimal, sources, self._origin_s
        )
        code = BundlePickler().bundle(kinds, names, manifest)
        # This process may have reloaded the package, so only members check its release.
        unchecked = replace(manifest, imported_digest="")
        trial = BundlePickler().bundle(kinds, names, unchecked) if self.imported else code
        initial = self._initial(trial, _ProgramCode(whole.keys, names, self.imported))
        for each in whole.keys:
            if "<locals>" in each.__qualname__:
                register_class(each)  # so that results have this class, although no module has it
        imports = frozenset(filter(may_be_missing, whole.packages | contents.packages))
        return Installation(Install(self.info, code, initial, self._seed), imports)

    def _initial(self, code: bytes, program: _ProgramCode) -> bytes:
        def dumps(value: Any, *, completes: bool = False) -> bytes:
            file = io.BytesIO()
            pickler = ImagePickler(file, program, None, value, completes=completes)
            pickler.adds_attributes = True
            pickler.dump(value)
            return file.getvalue()

        try:
            initial = dumps(self._value, completes=True)
        except Exception:  # noqa: BLE001  see `images.dump`
            initial = dumps(self._value)
        checks.check_size(f"the initial {self.info.name}", initial, MAX_INITIAL_BYTES)
        table = MemberCode(code, by_name=True)
        with table.running():
            try:
                table.loads(initial)
                return initial
            except Exception as error:  # noqa: BLE001  a user's class may raise anything
                cause = error
        part = failing_part(self._value, lambda part: table.loads(dumps(part)))
        raise BadArgument(f"{part} can be pickled, but not loaded: {cause!r}") from cause


class _ProgramCode(NamedTuple):
    """The program's own objects for the things in a bundle; an `images.Names`."""

    keys: dict[type, str]
    names: dict[str, Any]
    imported: str  # as in the `Manifest`

    def lookup(self, key: str) -> Any:
        return find_function(key, self.names, {at: kind for kind, at in self.keys.items()})

    def is_copy(self, code: Any) -> bool:
        return in_modules(can_be_copied)(code)

    def is_imported(self, kind: type) -> bool:
        return package_of(kind.__module__) == self.imported and not needs_definition(kind)


class _Contents(BundlePickler):
    """Finds the program's classes and functions in a value."""

    def __init__(self, kind: type, is_own: Callable[[str], bool]) -> None:
        super().__init__(is_own, NullFile())
        self.kinds = [kind]

    def reduce_code(self, part: Any) -> Any:
        if isinstance(part, type) and (self._by_value(part) or needs_definition(part)):
            self.kinds.append(part)
            return _named, ("",)
        return super().reduce_code(part)


def _contents(kind: type, value: Any, is_own: Callable[[str], bool]) -> _Contents:
    try:
        (contents := _Contents(kind, is_own)).dump(value)
    except Exception as error:
        part = failing_part(value, lambda part: _Contents(kind, is_own).dump(part))
        raise BadArgument(f"{part} cannot be pickled: {error}") from error
    return contents


def _released_digest(kind: type, value: Any) -> str:
    """The digest that programs of 0.9.0 and 0.10.0 compare; "" for a class that it refuses."""
    pickler = BundlePickler(is_outside_site_packages, NullFile())
    pickler.sends_lazy_annotations = False
    with contextlib.suppress(Exception):
        pickler.dump(_contents(kind, value, is_outside_site_packages).kinds)
        return code_digest(pickler.found)
    return ""


def _names_of(code: Iterable[Any]) -> dict[str, Any]:
    """The modules among these things, and the global variables that hold the functions."""
    names: dict[str, Any] = {}
    for each in code:
        if isinstance(each, type) or (key := name_of(each)) is None:
            continue
        if inspect.ismodule(each):
            names[key] = each
            continue
        *_, inner = unwrapping(each)
        named = getattr(inner, "__globals__", {}).get(each.__qualname__)
        if isinstance(named, FUNCTIONS) and any(each is it for it in unwrapping(named)):
            names[key] = named
    return names


def _annotated(code: Iterable[Any]) -> Iterator[tuple[str, Any]]:
    """The globals that `typing.get_type_hints` needs for these classes, and for their fields."""
    kinds = [each for each in code if isinstance(each, type)]
    for kind in kinds:  # the loop appends to it
        variables = getattr(sys.modules.get(kind.__module__), "__dict__", {})
        hints = vars(kind).get("__annotations__") or lazy_annotations(kind)
        for name in re.findall(r"\w+", repr([*hints.values()]) if type(hints) is dict else ""):
            value = variables.get(name)
            if value is None or (inspect.ismodule(value) and can_be_copied(value.__name__)):
                continue
            yield f"{module_of(kind)}:{name}", value
            if isinstance(value, type) and can_be_copied(value.__module__) and value not in kinds:
                kinds.append(value)


def _present(keys: Iterable[str], file: str) -> Iterator[tuple[str, Any]]:
    """What this program has under the keys of an earlier one."""
    for key in sorted(keys):
        module, _, name = key.partition(":")
        found = find_class(module, name, file) if name else sys.modules.get(module)
        if isinstance(found, (type, ModuleType, *FUNCTIONS)):
            yield key, found


def _that_fit(wanted: dict[str, Any], required: BundlePickler, lacking: set[str]) -> dict[str, Any]:
    """Those things that members can load, and whose keys the required classes leave free."""
    taken, inside = {*required.keys.values()}, {*map(id, required.found)}
    names = {}
    for key, value in wanted.items():
        with contextlib.suppress(BadArgument):
            if key not in taken and (
                id(value) in inside or lacking.isdisjoint(checks.sendable([value]).packages)
            ):
                names[key] = value
    return names
