"""One member's copy of a user's object: its calls, its upgrades and its snapshots.

The copy depends only on a snapshot and the records after it. Arguments and results pass as pickles,
so neither shares anything with the object.
"""

from __future__ import annotations

import io
import pickle
import traceback
from collections.abc import Callable, Container, Sequence
from copy import copy
from typing import Any
from zlib import crc32

import msgspec

from raycons.config import MIB
from raycons.errors import BadArgument, PythonMismatch
from raycons.runtime.objects.calls import CallContext
from raycons.runtime.objects.classes import GLOBAL, PROTOCOL, ClassTable, key_of, may_define_classes
from raycons.runtime.objects.digests import ATOMS, digest_of, fields_of
from raycons.runtime.objects.host import FINISHED, RUNNING, Host
from raycons.runtime.serialization.defaults import default_parameters, missing_fields
from raycons.runtime.serialization.round_trip import innermost_failing
from raycons.runtime.serialization.unloadable import UnloadableField
from raycons.runtime.state_machines.kv.objects import (
    Call,
    CallOutcome,
    ClassInfo,
    Install,
    Query,
    Status,
)
from raycons.util.formatting import shortened

MAX_RESULT_BYTES = 8 * MIB
MAX_SNAPSHOT_BYTES = 256 * MIB
MAX_TEXT = 8000  # characters of a traceback

# Other members may not get these, so they are no result: the member stops instead.
HOST_FAULTS = (MemoryError, ImportError, PythonMismatch)

_Ending = tuple[Status, bytes, str]  # as in `CallOutcome`
_RETURNED = Status.RETURNED  # looking up a member of an enum takes as long as a small method
_NONE = pickle.dumps(None, PROTOCOL)


class Image(msgspec.Struct, frozen=True, array_like=True):
    """A copy of the object as bytes."""

    info: ClassInfo
    bundles: tuple[bytes, ...]  # the first has the class itself
    seed: int
    id: int  # of the last call
    time_us: int
    data: bytes  # the object, and the class attributes that calls have changed
    aliases: dict[str, str] = {}  # of the `ClassTable`


class SnapshotError(Exception):
    """The object cannot be pickled or loaded; the message names the field."""


class Instance:
    """The object of one version of the class."""

    def __init__(
        self, info: ClassInfo, kind: type, table: ClassTable, context: CallContext, host: Host
    ) -> None:
        """`value` is not set yet."""
        self.info = info
        self.kind = kind
        self.table = table
        self.context = context
        self.value: Any = None
        self.results: dict[str, int] = {}  # a digest of each method's results
        self._host = host
        self._methods = frozenset((*info.methods, *info.queries))
        self._queries = 0
        self._defined = {at: digest_of(value) for at, value in self._class_attributes().items()}

    @classmethod
    def create(cls, install: Install, host: Host) -> Instance:
        """The first copy."""
        table = ClassTable()
        made = cls(
            install.info, table.add(install.code)[0], table, CallContext(seed=install.seed), host
        )
        made.value = made.table.loads(install.initial)
        return made

    @classmethod
    def restore(cls, image: Image, host: Host | None = None) -> Instance:
        """A copy with classes of its own."""
        context = CallContext(image.id, image.time_us, image.seed)
        table = ClassTable()
        kind = table.add(image.bundles[0])[0]
        table.aliases = image.aliases
        for bundle in image.bundles[1:]:
            table.add(bundle)
        made = cls(image.info, kind, table, context, host or Host())
        made._load(image.data)
        return made

    # --- calls ------------------------------------------------------------------------------------

    def call_all(
        self,
        calls: Sequence[Call],
        id: int,
        time_us: int,
        revision: int = 0,
        notices: int = 0,
        skipped: Container[int] = (),
    ) -> list[CallOutcome]:
        """Run consecutive calls, of which the first has this id and follows `revision`."""
        context, progress, results = self.context, self._host.progress, self.results
        context.time_us, name = time_us, None
        outcomes = []
        with context:
            for call in calls:
                if call.method != name:
                    self._host.note_method(name := call.method)
                progress[RUNNING] = context.id = id
                context.call = None
                revision += 1
                if id in skipped:
                    ending = Status.REFUSED, b"", "the call was dropped with `raycons skip-call`"
                elif name in self._methods:
                    ending = self._run(call, self.table, results)
                else:
                    ending = Status.NO_METHOD, b"", ""
                status, value, text = ending
                outcomes.append(CallOutcome(revision, id, time_us, value, notices, status, text))
                id += 1
        progress[RUNNING], progress[FINISHED] = 0, max(progress[FINISHED], id - 1)
        return outcomes

    def query(self, query: Query, revision: int = 0, notices: int = 0) -> CallOutcome:
        """Run a method that only reads."""
        context, table = self.context, self.table
        ending: _Ending = Status.NO_METHOD, b"", ""
        if query.method in self.info.queries:
            if may_define_classes(query.arguments + query.keywords):
                table = table.copy()  # the other members do not get these classes
            self._queries += 1
            self._host.note_method(query.method)
            self._host.progress[RUNNING] = -self._queries
            try:
                with context:
                    ending = self._run(query, table, None)
            except HOST_FAULTS as error:  # a query has no effect, so this member can continue
                ending = self._raised(error, table)
            self._host.progress[RUNNING] = 0
        status, value, text = ending
        return CallOutcome(revision, context.id, context.time_us, value, notices, status, text)

    def _run(
        self, call: Call | Query, table: ClassTable, results: dict[str, int] | None
    ) -> _Ending:
        name, data = call.method, call.arguments
        try:
            arguments = table.loads(data) if GLOBAL in data else pickle.loads(data)
            keywords = table.loads(call.keywords) if call.keywords else None
        except HOST_FAULTS:
            raise
        except BaseException as error:  # noqa: BLE001  a user's class may raise anything
            text = f"the arguments of {self.info.name}.{name} cannot be loaded: {error!r}"
            return Status.REFUSED, b"", shortened(text, MAX_TEXT)
        try:
            method = getattr(self.value, name)
            result = method(*arguments, **keywords) if keywords else method(*arguments)
        except HOST_FAULTS:
            raise
        except BaseException as error:  # noqa: BLE001  also `sys.exit` must not end the member
            if results is not None:  # its message may contain an address
                results[name] = crc32(type(error).__name__.encode(), results.get(name, 0))
            return self._raised(error, table)
        if result is None:
            digested = data = _NONE
        elif type(result) in ATOMS:
            digested = data = pickle.dumps(result, PROTOCOL)
        else:
            try:
                data = _dumps(result, table)
            except HOST_FAULTS:
                raise
            except Exception as error:  # noqa: BLE001  as above
                part = innermost_failing(result, _fails(table.dumps))[0].removeprefix("value")
                return self._lost(name, f"result{part} cannot be pickled: {error}")
            digested = b"" if results is None else b"%d" % digest_of(result)
        if results is not None:
            results[name] = crc32(digested, results.get(name, 0))
        if len(data) > MAX_RESULT_BYTES:
            return self._lost(name, f"result has {len(data):,} bytes, over {MAX_RESULT_BYTES:,}")
        return _RETURNED, data, ""

    def _lost(self, name: str, why: str) -> _Ending:
        text = f"{self.info.name}.{name} has run, but its {why}"
        return Status.RESULT_LOST, b"", shortened(text, MAX_TEXT)

    def _raised(self, error: BaseException, table: ClassTable) -> _Ending:
        frames = error.__traceback__
        while frames is not None and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        text = "".join(traceback.format_exception(type(error), error, frames))[-MAX_TEXT:]
        try:
            data = table.dumps((type(error), error.args, vars(error), table.dumps(error)))
        except Exception:  # noqa: BLE001  the caller still gets its class and its message
            data = table.dumps((type(error), (text.splitlines()[-1],), {}, b""))
        text = text.encode(errors="backslashreplace").decode()
        return Status.RAISED, data if len(data) <= MAX_RESULT_BYTES else b"", text

    # --- snapshots and upgrades -------------------------------------------------------------------

    def image(self) -> Image:
        """The object as bytes; raises SnapshotError."""
        context, bundles, aliases = self.context, tuple(self.table.bundles), self.table.aliases
        data = self._dump(self.value)
        return Image(self.info, bundles, context.seed, context.id, context.time_us, data, aliases)

    def upgraded(self, install: Install, id: int, time_us: int) -> tuple[Instance, _Ending]:
        """A copy with the new code; this one, unchanged, if the upgrade fails."""
        context = CallContext(id, time_us, self.context.seed)
        try:
            table = ClassTable()
            kind = table.add(install.code)[0]
            table.aliases[key_of(self.kind)] = key_of(kind)
            table.succeed(self.table)
            new = Instance(install.info, kind, table, context, self._host)
            unloadable = self._move_to(new)
            if type(new.value) is not kind:  # the new code has the old class as a base
                object.__setattr__(new.value, "__class__", kind)
            with context:
                if hasattr(new.value, "__upgrade__"):
                    new.value.__upgrade__(self.info.version)
                for name, value in missing_fields(new.value, default_parameters(self.kind)):
                    setattr(new.value, name, value)
            for name in unloadable:
                if type(field := vars(new.value).get(name)) is UnloadableField:
                    UnloadableField.refuse(field)
            new.check_loads(new.image())
        except HOST_FAULTS:
            raise
        except SnapshotError as error:
            return self, self._raised(BadArgument(str(error)), self.table)
        except BaseException as error:  # noqa: BLE001  as in `_run`
            return self, self._raised(error, self.table)
        return new, (Status.RETURNED, b"", "")

    def check_loads(self, image: Image) -> Instance:
        """A copy that is restored from `image`; raises SnapshotError if that fails."""
        try:
            return Instance.restore(image)
        except Exception as error:
            part = failing_part(self.value, lambda part: self.table.loads(self.table.dumps(part)))
            raise SnapshotError(f"{part} can be pickled, but not loaded: {error!r}") from error

    def _move_to(self, new: Instance) -> list[str]:
        """Give `new` the object; returns the fields that only `__upgrade__` can repair."""
        try:
            new._load(self._dump(self.value))
            return []
        except HOST_FAULTS:
            raise
        except Exception as error:  # noqa: BLE001  a user's class may raise anything
            fails = _fails(lambda field: new.table.loads(self.table.dumps(field)))
            names = [name for name, field in vars(self.value).items() if fails(field)]
            rest = copy(self.value)
            for name in names:
                del vars(rest)[name]
            new._load(self._dump(rest))
            for name in names:
                vars(new.value)[name] = UnloadableField(f"{self.info.name}.{name}", error)
            return names

    def _dump(self, value: Any) -> bytes:
        changed = {
            at: attribute
            for at, attribute in self._class_attributes().items()
            if digest_of(attribute) != self._defined.get(at)
        }
        file = _Buffer()
        try:
            self.table.dump((value, changed), file)
        except (SnapshotError, MemoryError):
            raise
        except Exception as error:
            part = failing_part(value, self.table.dumps)
            raise SnapshotError(f"{part} cannot be pickled: {error}") from error
        return file.getvalue()

    def _load(self, data: bytes) -> None:
        with self.table.reading():
            self.value, changed = pickle.load(_Reader(data))
        for (key, name), attribute in changed.items():
            setattr(self.table.find(key), name, attribute)

    def _class_attributes(self) -> dict[tuple[str, str], Any]:
        """The data in the program's classes, which a call may change like a field."""
        return {
            (key, name): value
            for key, kind in self.table.by_key.items()
            if not hasattr(kind, "__members__")  # an enum
            for name, value in vars(kind).items()
            if not (name.endswith("__") or name == "_abc_impl")
            and not (callable(value) or hasattr(value, "__get__"))
        }


def failing_part(value: Any, attempt: Callable[[Any], object]) -> str:
    """The field of an object for which `attempt` raises, such as `Bank.locks["ann"]`."""
    name = type(value).__name__
    try:
        fields = fields_of(value)
        # A field that refers back to the object fails because of another one.
        found = [innermost_failing(each, _fails(attempt)) for each in fields.values()]
        failing = [
            (part is value or getattr(part, "__self__", None) is value, field, place)
            for field, (place, part) in zip(fields, found, strict=True)
            if _fails(attempt)(part)
        ]
    except Exception:  # noqa: BLE001  its `__getstate__` raises, or a call has changed it
        return name
    if not failing:
        return name
    _, field, place = min(failing)
    return f"{name}.{field}{place.removeprefix('value')}"


def _fails(attempt: Callable[[Any], object]) -> Callable[[Any], bool]:
    def fails(part: Any) -> bool:
        try:
            if type(part) not in ATOMS:
                attempt(part)
        except Exception:  # noqa: BLE001  a user's class may raise anything
            return True
        return False

    return fails


def _dumps(result: Any, table: ClassTable) -> bytes:
    is_flat = type(result) in (list, tuple) and ATOMS.issuperset(map(type, result))
    return pickle.dumps(result, PROTOCOL) if is_flat else table.dumps(result)


class _Buffer(io.BytesIO):
    """Pickle calls `write` for every 64 KiB, and other threads can run during Python code."""

    def write(self, data: Any, /) -> int:
        if self.tell() > MAX_SNAPSHOT_BYTES:
            raise SnapshotError(f"the object is larger than {MAX_SNAPSHOT_BYTES // MIB} MiB")
        return super().write(data)


class _Reader(io.BytesIO):
    """As `_Buffer`, for loading."""

    def read(self, size: int | None = -1, /) -> bytes:
        return super().read(size)
