"""Makes the bundles that give members a program's code, and the pickles that use them.

    pickle     a list: the classes, and last a dict of the other things that have a key
    Manifest   MessagePack, and its length; any Python can read it without loading code
    mark       the version of Python

0.9.0 wrote neither that dict nor a manifest, and ignores both.
"""

import contextlib
import functools
import io
import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from enum import Enum
from types import ModuleType
from typing import Any, NamedTuple

import msgspec

from raycons.runtime.objects import classes
from raycons.runtime.objects.classes import key_of
from raycons.runtime.objects.names import ValuePickler
from raycons.runtime.serialization.bytecode import with_python_version
from raycons.runtime.serialization.classes import find_class, is_from_main, needs_definition
from raycons.runtime.serialization.type_hints import is_definition
from raycons.runtime.user_code.by_value import in_modules
from raycons.runtime.user_code.program import can_be_copied, own_packages, package_of

_MANIFEST = re.compile(rb"\n# Manifest (\d+)\n# Python [\d.]+\Z")
_MAX_MARKS = 50


class Manifest(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a bundle says about its code."""

    copied: tuple[str, ...] = ()  # installed packages that count as the program's own
    imported: str = ""  # the package of the replicated class, if it could not be copied
    imported_digest: str = ""
    decimal: dict[str, Any] = {}  # the arguments of the program's `decimal.Context`
    sources: dict[str, list[str]] = {}  # see `Outline.sources`
    monotonic_origin_s: float = 0.0  # the date at which the program's `time.monotonic` was 0


class MemberClasses(NamedTuple):
    """What a caller knows about the members' code."""

    keys: Collection[str] = ()
    by_name: bool = False  # whether they can load the pickles of `names`
    copied: Collection[str] = ()  # as in the `Manifest`


class BundlePickler(ValuePickler):
    """Pickles classes so that a reader creates each once per table, not once per process."""

    def __init__(self, by_value: Callable[[str], bool] = can_be_copied, file: Any = None) -> None:
        self.file = file or io.BytesIO()
        super().__init__(self.file, in_modules(by_value), lambda _: None, by_name=False)
        self.found: list[Any] = []  # the classes and functions that it has pickled by value
        self.modules: list[Any] = []  # likewise
        self.keys: dict[type, str] = {}
        self._namesakes: Counter[str] = Counter()

    @property
    def packages(self) -> set[str]:
        """The top-level packages of `imports`."""
        return {*map(package_of, self.imports)}

    def bundle(self, kinds: list[type], names: Mapping[str, Any], manifest: Manifest) -> bytes:
        """A bundle with these classes and other things, and the program's code that they use."""
        self.dump([*kinds, dict(names)])
        data = msgspec.msgpack.encode(manifest)
        return with_python_version(self.file.getvalue() + data + b"\n# Manifest %d" % len(data))

    def reduce_code(self, part: Any) -> Any:
        reduced = super().reduce_code(part)
        if not is_definition(reduced):
            if isinstance(part, ModuleType) and len(reduced) == 3:
                self.modules.append(part)
            return reduced
        self.found.append(part)
        if not isinstance(part, type):
            return reduced
        make, (*arguments, _tracking_id, extra), state, _, _, set_state = reduced
        if issubclass(part, Enum):  # cloudpickle keeps only the values of its members
            members = {
                each.name: {name: field for name, field in vars(each).items() if name[-1] != "_"}
                for each in part.__members__.values()
            }
            set_state, state = classes._fill_enum, (set_state, state, members)
        if part not in self.keys:
            self._namesakes[key := key_of(part)] += 1
            number = self._namesakes[key]  # 2 for the base of `class Bank(Bank)`
            self.keys[part] = key if number == 1 else f"{key}#{number}"
        skeleton = self.keys[part], make, *arguments, None, extra
        return classes._skeleton, skeleton, (set_state, state), None, None, classes._fill


def manifest_of(bundle: bytes) -> Manifest:
    """The manifest of a bundle; an empty one for a bundle of 0.9.0."""
    mark = _MANIFEST.search(bundle, max(0, len(bundle) - _MAX_MARKS))
    if mark is None:
        return Manifest()
    return msgspec.msgpack.decode(bundle[mark.start() - int(mark[1]) : mark.start()], type=Manifest)


def is_program_class(kind: type) -> bool:
    """Whether members need the definition of a class."""
    return can_be_copied(kind.__module__) or needs_definition(kind)


def dumps_for_members(value: Any, members: MemberClasses, imports: set[str] | None = None) -> bytes:
    """A caller's pickle. It defines the program's classes that the members lack.

    Adds the modules that they must import to `imports`.
    """
    pickler = _CallerPickler(file := io.BytesIO(), members)
    with own_packages(members.copied) if members.copied else contextlib.nullcontext():
        pickler.dump(value)
    if imports is not None:
        imports |= pickler.imports
    return file.getvalue()


class _CallerPickler(ValuePickler):
    def __init__(self, file: io.BytesIO, members: MemberClasses) -> None:
        super().__init__(file, in_modules(can_be_copied), self._known_key, by_name=members.by_name)
        self._members = members

    def _known_key(self, kind: type) -> str | None:
        return key if (key := key_of(kind)) in self._members.keys else None

    def reduce_code(self, part: Any) -> Any:
        members = self._members
        if not isinstance(part, type) or self._known_key(part) or not is_program_class(part):
            return super().reduce_code(part)
        try:
            bundle, imports = _bundle_of_one(part, tuple(members.copied))
        except Exception:
            if package_of(part.__module__) not in members.copied:
                raise
            self.imports.add(part.__module__)  # the members may have the package, too
            return NotImplemented
        self.imports |= imports
        is_apart = members.by_name and _has_namesake(part, members.keys)
        return classes._defined_apart if is_apart else classes._defined, (key_of(part), bundle)


def _has_namesake(kind: type, keys: Collection[str]) -> bool:
    """Whether members would take this class for another one that this program has, too."""
    modules = [key.partition(":")[0] for key in keys if key.endswith(f":{kind.__qualname__}")]
    others = filter(None, (find_class(module, kind.__qualname__) for module in modules))
    return any(it is not kind and not (is_from_main(it) and is_from_main(kind)) for it in others)


@functools.lru_cache(maxsize=256)
def _bundle_of_one(kind: type, _copied: tuple[str, ...]) -> tuple[bytes, set[str]]:
    from raycons.runtime.user_code.outline import Outline  # members don't need it

    pickler, manifest = BundlePickler(), Manifest(sources=Outline([kind]).sources())
    return pickler.bundle([kind], {}, manifest), pickler.imports
