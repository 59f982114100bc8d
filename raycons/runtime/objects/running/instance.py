"""A user's object with one version of its class: its calls, and its images.

The copy depends only on a snapshot and the records after it. Arguments and results pass as pickles,
so neither shares anything with the object.
"""

import contextlib
import pickle
import struct
import traceback
from collections.abc import Callable, Container, Iterator, Sequence
from functools import partial
from types import FrameType
from typing import Any
from zlib import crc32

from msgspec.structs import replace

from raycons.config import MIB
from raycons.errors import PythonMismatch
from raycons.runtime import objects
from raycons.runtime.objects import images
from raycons.runtime.objects.calls import CallContext
from raycons.runtime.objects.classes import GLOBAL, MissingClass, may_define_classes
from raycons.runtime.objects.code.member_code import MemberCode
from raycons.runtime.objects.conditions import interface_of
from raycons.runtime.objects.determinism.mutations import MutationCheck
from raycons.runtime.objects.determinism.references import replace_in_packages
from raycons.runtime.objects.determinism.sets import EMPTY_SET, FROZENSET
from raycons.runtime.objects.determinism.sources import Sources, StoredSources
from raycons.runtime.objects.digests import ATOMS, digest_of
from raycons.runtime.objects.images import Image, SnapshotError, failing, failing_part
from raycons.runtime.objects.process.host import FINISHED, RUNNING, Host
from raycons.runtime.objects.running.recursion import is_stack_overflow
from raycons.runtime.objects.running.timers import Timer, Timers
from raycons.runtime.serialization.copies import NullFile
from raycons.runtime.serialization.defaults import default_parameters
from raycons.runtime.serialization.round_trip import innermost_failing
from raycons.runtime.state_machines.contract import DATE_BYTES, STAMPED_FORMAT
from raycons.runtime.state_machines.journal import Record
from raycons.runtime.state_machines.kv.objects import (
    BY_NAME,
    BY_NAME_FORMAT,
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
SMALL_BYTES = 256  # of a result that an answer always has room for
MAX_TEXT = 8000  # characters of a traceback

# Other members may not get these, so they are no result: the member stops instead.
HOST_FAULTS = (MemoryError, ImportError, PythonMismatch)

Ending = tuple[Status, bytes, str]  # as in `CallOutcome`
Fit = Callable[[CallOutcome], CallOutcome]  # see `LargeResults.fit`
_RETURNED = Status.RETURNED  # looking up a member of an enum takes as long as a small method
NONE = pickle.dumps(None, PROTOCOL)
_loads, _dumps_plain = pickle.loads, pickle.dumps
_INT, _pack_int = pickle.PROTO + bytes([PROTOCOL]) + pickle.BININT, struct.Struct("<3sic").pack
_DROPPED: Ending = Status.REFUSED, b"", "the call was dropped with `raycons skip-call`"
_NO_WAITING = "the condition of {} is false, and waiting needs raycons 0.10.0"  # for older callers


class Instance:
    """The object of one version of the class."""

    def __init__(
        self,
        info: ClassInfo,
        table: MemberCode,
        context: CallContext,
        host: Host,
        sources: StoredSources | None,
    ) -> None:
        """`value` is not set yet. Only deterministic code has `sources`."""
        table.sources = None if sources is None else Sources(context, sources)
        context.is_deterministic = self.is_deterministic = sources is not None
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
        self.query_names = interface.properties.union(info.queries)
        self._methods = frozenset((*info.methods, *info.queries, *self._properties))
        self._queries = self._passed_us = 0
        self._mutations: MutationCheck | None = None
        self._stamp = b""  # for the outcome of the running query
        self._no_results: tuple[type[BaseException], ...] = (*HOST_FAULTS, *host.interrupts)
        self.note_classes()

    def note_classes(self) -> None:
        """Remember the classes with which this copy begins; the rules of 0.9.0 depend on them."""
        self.classes = tuple(self.table.by_key)

    @classmethod
    def create(cls, install: Install, record: Record, host: Host) -> Instance:
        """The first copy, under the rules of the record's format."""
        by_name, is_deterministic = record.format >= BY_NAME_FORMAT, record.format >= STAMPED_FORMAT
        table = MemberCode(install.code, by_name=by_name, is_deterministic=is_deterministic)
        sources = StoredSources(0, table.manifest.monotonic_origin_s) if is_deterministic else None
        made = cls(install.info, table, CallContext(seed=install.seed), host, sources)
        made.move_to(record.id, record.time_us, record.stamp)
        with table.running():
            made.value = table.loads(install.initial)
            if is_deterministic:
                replace_in_packages(install.initial)
        return made

    @classmethod
    def restore(cls, image: Image, host: Host | None = None) -> tuple[Instance, images.Contents]:
        """A copy with classes of its own."""
        is_deterministic = image.sources is not None
        table = MemberCode(
            image.bundles[0], by_name=image.code_by_name, is_deterministic=is_deterministic
        )
        table.aliases, table.distinct = image.aliases, {*image.classes}
        for bundle in image.bundles[1:]:
            table.add(bundle)
        context = CallContext(image.id, image.time_us, image.seed)
        made = cls(image.info, table, context, host or Host(), image.sources)

        def imported(module: str, name: str) -> Any:
            is_inside = package_of(module) == table.imported
            return table.find_imported(f"{module}:{name}") if is_inside else None

        with table.running(only_reads=True):  # so that `__setstate__` shifts no later value
            contents = images.load(image.data, table, imported, orders_sets=image.orders_sets)
            made.adopt(contents, table.find)
        table.decimal = contents.decimal or table.decimal
        made.timers.paused_until_us = image.timers_paused_until_us
        return made, contents

    def adopt(self, contents: images.Contents, owner: Callable[[str], type | None]) -> None:
        """Take the object, the class attributes and the variables that were loaded."""
        table = self.table
        self.value, self.timers = contents.value, Timers(table.dumps, contents.timers)
        for stored, attribute in contents.changed.items():
            if (at := table.locate(stored, owner)) is not None:
                table.assign(at, attribute)
        for key, name in contents.deleted:
            with contextlib.suppress(AttributeError):
                delattr(owner(key), name)
        if table.sources is not None:
            table.sources.seeded = {**contents.seeded}

    def move_to(self, id: int, time_us: int, stamp: bytes) -> None:
        """The next operation has this id, and is in an entry with this time and stamp."""
        if self._mutations is not None:
            self._mutations.forget()
        if (sources := self.table.sources) is not None:
            sources.advance(stamp, id, time_us)
        self.context.id, self.context.time_us = id, time_us

    # --- calls ------------------------------------------------------------------------------------

    def call_all(
        self,
        calls: Sequence[Call],
        id: int,
        time_us: int,
        stamp: bytes = b"",
        revision: int = 0,
        notices: int = 0,
        skipped: Container[int] = (),
        *,
        fit: Fit | None = None,
        has_timers: bool = True,
    ) -> list[CallOutcome]:
        """Run consecutive calls, of which the first has this id and follows `revision`."""
        context, progress, results = self.context, self._host.progress, self.results
        self.move_to(id, time_us, stamp)
        outcomes: list[CallOutcome] = []
        name, table, is_known = None, self.table, False
        context.owner, context.timers = self.value, self.timers if has_timers else None
        with context, table.running():
            for call in calls:
                if call.method != name:
                    self._host.note_method(name := call.method)
                    is_known = name in self._methods
                progress[RUNNING] = context.id = id
                context.call, context.arguments = None, ()
                revision += 1
                if id in skipped:
                    status, value, text = _DROPPED
                elif not is_known:
                    status, value, text = Status.NO_METHOD, b"", ""
                else:
                    status, value, text = self._run(call, table, results)
                outcomes.append(CallOutcome(revision, id, time_us, value, notices, status, text))
                if fit is not None and len(value) + len(text) > SMALL_BYTES:
                    outcomes[-1] = fit(outcomes[-1])
                id += 1
        progress[RUNNING], progress[FINISHED] = 0, max(progress[FINISHED], id - 1)
        return outcomes

    def run_timer(
        self, id: int, time_us: int, stamp: bytes = b"", *, is_dropped: bool = False
    ) -> tuple[Timer | None, Ending]:
        """Run the first timer, if it is due; returns it, and how it has ended."""
        context, progress = self.context, self._host.progress
        self.move_to(id, time_us, stamp)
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

    @property
    def mutations(self) -> MutationCheck:
        """Notices that a query or a condition has changed the object."""
        if self._mutations is None:
            self._mutations = MutationCheck(self.value, self.table.watched, self._host.now)
        return self._mutations

    def query_all(
        self,
        queries: Sequence[Query],
        time_us: int = 0,
        revision: int = 0,
        notices: int = 0,
        room_bytes: int = 0,
    ) -> list[CallOutcome]:
        """Run methods that only read, at this replicated time, until the room is full."""
        context, host, last_us = self.context, self._host, self.context.time_us
        time_us = context.time_us = max(time_us, last_us)
        context.has_read_time, self._passed_us = False, time_us - last_us
        outcomes: list[CallOutcome] = []
        name, running = None, self.table.running(only_reads=True, prepare=self._prepare_query)
        try:
            with context, running:
                for query in queries:
                    if query.method != name:
                        host.note_method(name := query.method)
                    self._queries += 1
                    host.progress[RUNNING] = -self._queries
                    context.call = running.sources = None
                    self._stamp = b""
                    status, value, text = self._query(query)
                    outcomes.append(
                        CallOutcome(
                            revision, context.id, time_us, value, notices, status, text, self._stamp
                        )
                    )
                    if (room_bytes := room_bytes - len(value) - len(text)) < 0:
                        break
        finally:
            context.time_us = last_us
        host.progress[RUNNING] = 0
        return outcomes

    def _query(self, query: Query) -> Ending:
        if query.method not in self.query_names:
            return Status.NO_METHOD, b"", ""
        table = self.table
        try:
            has_globals = GLOBAL in query.arguments or query.keywords
            if not (has_globals and may_define_classes(query.arguments + query.keywords)):
                return self._run(query, table, None)
            table = table.copy()  # the other members do not get these classes
            with table.running(only_reads=True, prepare=self._prepare_query):
                return self._run(query, table, None)
        except HOST_FAULTS as error:  # a query has no effect, so this member can continue
            return raised(error, table)

    def _prepare_query(self, sources: Sources) -> None:
        sources.advance_query(stamp := self._host.stamp(), self._passed_us)
        self._stamp = stamp if self._host.reveals_stamps else b""

    def _run(self, call: Call | Query, table: MemberCode, results: dict[str, int] | None) -> Ending:
        name, data = call.method, call.arguments
        try:
            if call.keywords or GLOBAL in data or EMPTY_SET in data or FROZENSET in data:
                arguments = table.loads(data)
                keywords = table.loads(call.keywords) if call.keywords else None
                self.context.arguments = arguments, keywords
            else:
                arguments, keywords = _loads(data), None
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
        elif type(result) is int and self.is_deterministic and 0 <= result < 2**31:
            digested = data = _pack_int(_INT, result, pickle.STOP)  # ten times as fast as `dumps`
        elif type(result) in ATOMS:
            digested = data = _dumps_plain(result, PROTOCOL)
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

    def image(
        self, *, by_name: bool = True, for_adoption: bool = False
    ) -> tuple[Image, images.Dump]:
        """The object as bytes; without `by_name`, for 0.9.0. Raises SnapshotError.

        An image `for_adoption` is restored as a deterministic copy, even if this one is not.
        """
        context, table = self.context, self.table
        head = self.info, tuple(table.bundles), context.seed, context.id, context.time_us
        if not by_name:
            dumped = images.dump_as_released(self.value, table, self.classes)
            return Image(*head, dumped.data, table.aliases), dumped
        dumped = images.dump(self.value, self.timers.stored(), table, is_complete=for_adoption)
        names = tuple(table.by_key), tuple(sorted({*dumped.names, *table.names})), self.parameters()
        image = Image(*head, dumped.data, table.aliases, table.by_name, True, *names)
        image = replace(image, timers_paused_until_us=self.timers.paused_until_us)
        if for_adoption and not self.is_deterministic:  # its fields have times of this host
            date_us = int.from_bytes(self._host.stamp()[:DATE_BYTES])
            sources = StoredSources(date_us, date_us / 1e6 - self._host.now())
            return replace(image, sources=sources, orders_sets=True), dumped
        return replace(image, sources=self.stored_sources()), dumped

    def stored_sources(self) -> StoredSources | None:
        """Those for an image."""
        return None if self.table.sources is None else self.table.sources.stored()

    def check_loads(
        self, image: Image, host: Host | None = None
    ) -> tuple[Instance, images.Contents]:
        """A copy that is restored from `image`; raises SnapshotError if that fails."""
        try:
            return Instance.restore(image, host)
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
        with self.table.running(only_reads=True):
            changed, _ = self.table.changed_attributes()
            for part in (*changed.values(), self.value, self.timers.stored()):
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
