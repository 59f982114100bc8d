"""One member's copy of a user's object: its calls, and its images.

The copy depends only on a snapshot and the records after it. Arguments and results pass as pickles,
so neither shares anything with the object.
"""

import contextlib
import pickle
import traceback
from collections.abc import Callable, Container, Iterator, Sequence
from functools import partial
from types import FrameType
from typing import Any
from zlib import crc32

from raycons.config import MIB
from raycons.errors import PythonMismatch
from raycons.runtime import objects
from raycons.runtime.objects import images
from raycons.runtime.objects.calls import CallContext
from raycons.runtime.objects.classes import GLOBAL, MissingClass, may_define_classes
from raycons.runtime.objects.code.member_code import MemberCode
from raycons.runtime.objects.conditions import interface_of
from raycons.runtime.objects.digests import ATOMS, digest_of
from raycons.runtime.objects.images import Image, SnapshotError, failing, failing_part
from raycons.runtime.objects.process.host import FINISHED, RUNNING, Host
from raycons.runtime.objects.running.recursion import is_stack_overflow
from raycons.runtime.objects.running.timers import Timer, Timers
from raycons.runtime.serialization.copies import NullFile
from raycons.runtime.serialization.defaults import default_parameters
from raycons.runtime.serialization.round_trip import innermost_failing
from raycons.runtime.state_machines.kv.objects import (
    BY_NAME,
    UNKNOWN_CLASS,
    WAITING,
    AwaitCondition,
    Call,
    CallOutcome,
    ClassInfo,
    Install,
    Query,
    Status,
)
from raycons.runtime.user_code.by_value import PROTOCOL
from raycons.runtime.user_code.program import package_of
from raycons.util.formatting import shortened

MAX_RESULT_BYTES = 8 * MIB
MAX_TEXT = 8000  # characters of a traceback

# Other members may not get these, so they are no result: the member stops instead.
HOST_FAULTS = (MemoryError, ImportError, PythonMismatch)

Ending = tuple[Status, bytes, str]  # as in `CallOutcome`
_RETURNED = Status.RETURNED  # looking up a member of an enum takes as long as a small method
NONE = pickle.dumps(None, PROTOCOL)
_NO_WAITING = "the condition of {} is false, and waiting needs raycons 0.10.0"  # for older callers


class Instance:
    """The object of one version of the class."""

    def __init__(
        self, info: ClassInfo, table: MemberCode, context: CallContext, host: Host
    ) -> None:
        """`value` is not set yet."""
        self.info = info
        self.table = table
        self.context = context
        self.value: Any = None
        self.results: dict[str, int] = {}  # a digest of each method's results
        self._host = host
        self.timers = Timers(table.dumps)
        self.interface = interface = interface_of(table.kind)
        self._conditions = interface.conditions
        self._properties = interface.properties | interface.cached_properties
        self._query_names = interface.properties.union(info.queries)
        self._methods = frozenset((*info.methods, *info.queries, *self._properties))
        self._queries = 0
        self._no_results: tuple[type[BaseException], ...] = (*HOST_FAULTS, *host.interrupts)
        self.note_classes()

    def note_classes(self) -> None:
        """Remember the classes with which this copy begins; the rules of 0.9.0 depend on them."""
        self.classes = tuple(self.table.by_key)

    @classmethod
    def create(cls, install: Install, host: Host, *, by_name: bool = True) -> Instance:
        """The first copy."""
        table = MemberCode(install.code, by_name=by_name)
        made = cls(install.info, table, CallContext(seed=install.seed), host)
        with table.running():
            made.value = table.loads(install.initial)
        return made

    @classmethod
    def restore(cls, image: Image, host: Host | None = None) -> tuple[Instance, images.Contents]:
        """A copy with classes of its own."""
        table = MemberCode(image.bundles[0], by_name=image.code_by_name)
        table.aliases, table.distinct = image.aliases, {*image.classes}
        for bundle in image.bundles[1:]:
            table.add(bundle)
        context = CallContext(image.id, image.time_us, image.seed)
        made = cls(image.info, table, context, host or Host())

        def imported(module: str, name: str) -> Any:
            is_inside = package_of(module) == table.imported
            return table.find_imported(f"{module}:{name}") if is_inside else None

        with table.running():
            contents = images.load(image.data, table, imported)
            made.adopt(contents, table.find)
        table.decimal = contents.decimal or table.decimal
        return made, contents

    def adopt(self, contents: images.Contents, owner: Callable[[str], type | None]) -> None:
        """Take the object and the class attributes that were loaded."""
        self.value, self.timers = contents.value, Timers(self.table.dumps, contents.timers)
        for (key, name), attribute in contents.changed.items():
            if (kind := owner(key)) is not None:
                setattr(kind, name, attribute)
        for key, name in contents.deleted:
            with contextlib.suppress(AttributeError):
                delattr(owner(key), name)

    # --- calls ------------------------------------------------------------------------------------

    def call_all(
        self,
        calls: Sequence[Call],
        id: int,
        time_us: int,
        revision: int = 0,
        notices: int = 0,
        skipped: Container[int] = (),
        *,
        has_timers: bool = True,
    ) -> list[CallOutcome]:
        """Run consecutive calls, of which the first has this id and follows `revision`."""
        context, progress, results = self.context, self._host.progress, self.results
        context.time_us, name = time_us, None
        outcomes = []
        timers = self.timers if has_timers else None
        with context.allow_timers(self.value, timers), self.table.running():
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

    def run_timer(
        self, id: int, time_us: int, *, is_dropped: bool = False
    ) -> tuple[Timer | None, Ending]:
        """Run the first timer, if it is due; returns it, and how it has ended."""
        context, progress = self.context, self._host.progress
        context.id, context.time_us = id, time_us
        ending: Ending = _RETURNED, NONE, ""
        with context.allow_timers(self.value, self.timers), self.table.running():
            timer = self.timers.take_due(time_us)
            if timer is not None and not is_dropped:
                self._host.note_method(timer.method)
                progress[RUNNING] = id
                try:
                    getattr(self.value, timer.method)(*timer.arguments)
                except self._no_results:
                    raise
                except BaseException as error:  # noqa: BLE001  as for a call
                    ending = raised(error, self.table, by_name=True)
        progress[RUNNING], progress[FINISHED] = 0, max(progress[FINISHED], id)
        return timer, ending

    def is_query(self, method: str) -> bool:
        """Whether a method only reads."""
        return method in self._query_names

    def query(self, query: Query, revision: int = 0, notices: int = 0) -> CallOutcome:
        """Run a method that only reads."""
        context, table = self.context, self.table
        ending: Ending = Status.NO_METHOD, b"", ""
        context.has_read_time = False
        if query.method in self._query_names:
            if may_define_classes(query.arguments + query.keywords):
                table = table.copy()  # the other members do not get these classes
            self._queries += 1
            self._host.note_method(query.method)
            self._host.progress[RUNNING] = -self._queries
            try:
                with context, table.running(only_reads=True):
                    ending = self._run(query, table, None)
            except HOST_FAULTS as error:  # a query has no effect, so this member can continue
                ending = raised(error, table)
            self._host.progress[RUNNING] = 0
        status, value, text = ending
        return CallOutcome(revision, context.id, context.time_us, value, notices, status, text)

    def _run(self, call: Call | Query, table: MemberCode, results: dict[str, int] | None) -> Ending:
        name, data = call.method, call.arguments
        try:
            arguments = table.loads(data) if GLOBAL in data else pickle.loads(data)
            keywords = table.loads(call.keywords) if call.keywords else None
        except self._no_results:
            raise
        except BaseException as error:  # noqa: BLE001  a user's class may raise anything
            text = f"the arguments of {self.info.name}.{name} cannot be loaded: {error!r}"
            reason = UNKNOWN_CLASS if isinstance(error, MissingClass) else b""
            return Status.REFUSED, reason, shortened(text, MAX_TEXT)
        try:
            if name in self._conditions and not self._holds(name, arguments, keywords):
                return Status.REFUSED, WAITING, _NO_WAITING.format(name)
            result = getattr(self.value, name)
            if name not in self._properties:
                result = result(*arguments, **keywords) if keywords else result(*arguments)
        except self._no_results:
            raise
        except BaseException as error:  # noqa: BLE001  also `sys.exit` must not end the member
            if results is not None:  # its message may contain an address
                results[name] = crc32(type(error).__name__.encode(), results.get(name, 0))
            return raised(error, table, by_name=data.endswith(BY_NAME))
        if result is None:
            digested = data = NONE
        elif type(result) in ATOMS:
            digested = data = pickle.dumps(result, PROTOCOL)
        else:
            try:
                data = _dumps(result, table, data.endswith(BY_NAME))
            except self._no_results:
                raise
            except Exception as error:  # noqa: BLE001  as above
                if is_stack_overflow(error):
                    return self._lost(name, "result is nested too deeply to be pickled")
                part = innermost_failing(result, failing(table.dumps))[0].removeprefix("value")
                return self._lost(name, f"result{part} cannot be pickled: {error}")
            digested = b"" if results is None else b"%d" % digest_of(result)
        if results is not None:
            results[name] = crc32(digested, results.get(name, 0))
        if len(data) > MAX_RESULT_BYTES:
            return self._lost(name, f"result has {len(data):,} bytes, over {MAX_RESULT_BYTES:,}")
        return _RETURNED, data, ""

    def _holds(self, name: str, arguments: Any, keywords: Any) -> bool:
        holds = self._conditions[name].bind(self.value, arguments, keywords)
        self.context.in_condition = True
        try:
            return holds()
        finally:
            self.context.in_condition = False

    @contextlib.contextmanager
    def checking_conditions(self) -> Iterator[None]:
        """The block in which to use `condition_of`, and what that returns."""
        self._queries += 1
        self._host.progress[RUNNING] = -self._queries
        with self.context, self.table.running(only_reads=True):
            self.context.in_condition = True
            yield
        self._host.progress[RUNNING] = 0

    def condition_of(self, call: Call | Query | AwaitCondition) -> Callable[[], bool]:
        """The test whether a call can run. Both functions may raise anything."""
        table = self.table
        if may_define_classes(call.arguments + call.keywords):
            table = table.copy()  # as for a query
        keywords = table.loads(call.keywords) if call.keywords else None
        return self._conditions[call.method].bind(self.value, table.loads(call.arguments), keywords)

    def _lost(self, name: str, why: str) -> Ending:
        text = f"{self.info.name}.{name} has run, but its {why}"
        return Status.RESULT_LOST, b"", shortened(text, MAX_TEXT)

    # --- images -----------------------------------------------------------------------------------

    def image(self, *, by_name: bool = True) -> tuple[Image, images.Dump]:
        """The object as bytes; without `by_name`, for 0.9.0. Raises SnapshotError."""
        context, table = self.context, self.table
        head = self.info, tuple(table.bundles), context.seed, context.id, context.time_us
        if not by_name:
            dumped = images.dump_as_released(self.value, table, self.classes)
            return Image(*head, dumped.data, table.aliases), dumped
        dumped = images.dump(self.value, self.timers.stored(), table)
        names = tuple(table.by_key), tuple(sorted({*dumped.names, *table.names})), self.parameters()
        return Image(*head, dumped.data, table.aliases, table.by_name, True, *names), dumped

    def check_loads(self, image: Image) -> tuple[Instance, images.Contents]:
        """A copy that is restored from `image`; raises SnapshotError if that fails."""
        try:
            return Instance.restore(image)
        except Exception as error:
            part = failing_part(self.value, lambda part: self.table.loads(self.table.dumps(part)))
            raise SnapshotError(f"{part} can be pickled, but not loaded: {error!r}") from error

    def parameters(self) -> tuple[str, ...]:
        """Those of `__init__` that have a default, and for which an upgrade adds no field."""
        # An imported class may be newer than the object.
        return () if self.table.imported else tuple(default_parameters(self.table.kind))

    def names(self) -> tuple[str, ...]:
        """The keys of the classes in the table, and of all code that the object refers to."""
        search = images.ImagePickler(NullFile(), self.table, None, self.value, completes=False)
        with self.table.running():
            for part in (
                *self.table.changed_attributes()[0].values(),
                self.value,
                self.timers.stored(),
            ):
                with contextlib.suppress(Exception):  # an upgrade may repair it
                    search.dump(part)
        return tuple(sorted({*self.table.by_key, *search.names}))


def raised(error: BaseException, table: MemberCode | None, *, by_name: bool = False) -> Ending:
    """The ending of an operation that has raised this."""
    frames = error.__traceback__
    while frames is not None and _is_own(frames.tb_frame):
        frames = frames.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames))[-MAX_TEXT:]
    dumps = pickle.dumps if table is None else partial(table.dumps, by_name=by_name)
    try:
        data = dumps((type(error), error.args, vars(error), dumps(error)))
    except Exception:  # noqa: BLE001  the caller still gets its class and its message
        data = dumps((type(error), (text.splitlines()[-1],), {}, b""))
    text = text.encode(errors="backslashreplace").decode()
    return Status.RAISED, data if len(data) <= MAX_RESULT_BYTES else b"", text


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(objects.__name__)


def _dumps(result: Any, table: MemberCode, by_name: bool) -> bytes:
    is_flat = type(result) in (list, tuple) and ATOMS.issuperset(map(type, result))
    return pickle.dumps(result, PROTOCOL) if is_flat else table.dumps(result, by_name=by_name)
