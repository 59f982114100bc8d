"""What a process knows about the class that a cluster runs, and the steps of one call.

A call is a generator without I/O, so that threads and asyncio share it. It yields an operation or a
query, and gets the outcome. The handles use it only when the first request is not enough.
"""

import contextlib
import time
import warnings
from collections.abc import Container, Generator, Mapping
from typing import Any, NamedTuple

import msgspec

from raycons.errors import (
    BadArgument,
    NotApplied,
    OutcomeUnknown,
    PythonMismatch,
    ResultGone,
    Unavailable,
)
from raycons.runtime.objects.classes import MissingClass
from raycons.runtime.objects.code.bundles import MemberClasses
from raycons.runtime.objects.outcomes import (
    CallerClasses,
    encode_arguments,
    plain_pickle,
    result_of,
)
from raycons.runtime.state_machines.kv.objects import (
    BY_NAME,
    RETRIED,
    UNKNOWN_CLASS,
    AwaitCondition,
    Call,
    CallOutcome,
    ClassInfo,
    Describe,
    Description,
    Examination,
    Examine,
    FetchResult,
    Query,
    Status,
    is_waiting,
)
from raycons.runtime.user_code.program import (
    is_built_on,
    is_outside_site_packages,
    may_be_missing,
    package_of,
)

PAUSE_S = 0.05  # before asking a member again that is restoring its copy


class Timed(NamedTuple):
    """A request with a timeout of its own."""

    request: Call | Query | AwaitCondition | FetchResult
    timeout_s: float
    at_leader: bool = False  # for a query, whatever the level of the handle


class ConditionIsFalse(Exception):
    """A request has had no effect, and its caller should wait; see `waiting`."""

    def __init__(self, request: Call | Query) -> None:
        self.request = request


Request = Call | Query | Describe | Examine | FetchResult | Timed | float  # or seconds to sleep
PlainCall = tuple[str, tuple[Any, ...], dict[str, Any], int]  # a method, arguments, and their limit
Steps = Generator[Request, CallOutcome, Any]

_UNKNOWN_CLASS = Status.REFUSED, UNKNOWN_CLASS
_decode_description = msgspec.msgpack.Decoder(Description).decode
_classes: dict[str, RemoteClass] = {}


def remote_class(uuid: str) -> RemoteClass:
    """What all handles of this process know about the class of the cluster `uuid`."""
    return _classes.get(uuid) or _classes.setdefault(uuid, RemoteClass())


class RemoteClass:
    """The latest `Description` of a cluster's class. Threads may replace its fields at any time."""

    def __init__(self) -> None:
        self.info: ClassInfo | None = None
        self.kinds: Mapping[str, type[Call | Query]] = {}  # by method
        self.conditions: Container[str] = ()  # the methods that have one
        self.properties: Container[str] = ()  # of the `kinds`
        self.notices = 0  # as in the outcomes, when there is nothing new to warn about
        self._members, self._mark = MemberClasses(), b""  # the mark follows each pickle
        self._importable: set[str] = set()  # modules that a member has found
        self._copied: set[str] = set()  # packages of `pip install --target` that it has not
        self.table = CallerClasses()
        self._warned: set[tuple[int, str]] = set()

    def request(self, call: PlainCall, unchecked: set[str] | None = None) -> Call | Query | None:
        """The first request of a call of a known method. Raises BadArgument.

        None if it needs modules that members may lack; these are added to `unchecked`.
        """
        (method, arguments, keywords, max_bytes), members = call, self._members
        if not keywords and (data := plain_pickle(arguments)) and len(data) <= max_bytes:
            return self.kinds.get(method, Call)(method, data + self._mark)
        imports: set[str] = set()
        data = encode_arguments(method, arguments, members, imports)
        named = encode_arguments(method, keywords, members, imports) if keywords else b""
        if len(data) + len(named) > max_bytes:
            raise BadArgument(
                f"the arguments of {method} have {len(data) + len(named):,} bytes, but the limit "
                f"is {max_bytes:,}; nothing was sent: split them over several calls"
            )
        if imports and (imports := {*filter(may_be_missing, imports - self._importable)}):
            if unchecked is not None:
                unchecked |= imports
            return None
        return self.kinds.get(method, Call)(method, data + self._mark, named)

    def checked_request(self, call: PlainCall, timeout_s: float) -> Steps:
        """As `request`, once a member has confirmed that it can import the modules.

        An ImportError in the log would stop every member, because other hosts may not get it.
        """
        if self.info is not None and not self._members.by_name and self.request(call) is None:
            yield from self._update_format(timeout_s)
        while (request := self.request(call, unchecked := set[str]())) is None:
            outcome = yield from ask(Examine(tuple(unchecked)), timeout_s)
            missing = {*msgspec.msgpack.decode(outcome.value, type=Examination).missing}
            self._importable |= unchecked - missing
            copyable = {*map(package_of, filter(is_outside_site_packages, missing))}
            if copied := self._members.copied:  # see `Definition.for_members`
                copyable |= {it for it in map(package_of, unchecked) if is_built_on(it, copied)}
            copyable -= self._copied
            if missing and not copyable:
                raise BadArgument(
                    f"the arguments of {call[0]} need {', '.join(sorted(missing))}, which the "
                    "members cannot import; nothing was sent: install it on every host"
                )
            self._copied |= copyable
            self._members = self._members._replace(copied=(*self._members.copied, *copyable))
        return request

    def look_up(self, method: str, timeout_s: float) -> Steps:
        """Raise AttributeError unless the class has this method or property."""
        info = yield from self._installed(timeout_s)
        if method not in self.kinds and not self._members.by_name:
            yield from self._update_format(timeout_s)
        if method not in self.kinds:
            raise AttributeError(
                f"{info.name} has no method {method!r}; its methods are "
                f"{', '.join(sorted(self.kinds))}"
            )

    def _update_format(self, timeout_s: float) -> Steps:
        """An object of 0.9.0 keeps its old description until the members apply a new entry."""
        with contextlib.suppress(OutcomeUnknown):
            yield Call("", b"")  # no class has this method
        yield from self.describe(timeout_s)

    def check_name(self, kind: type, timeout_s: float) -> Steps:
        """Raise BadArgument unless the cluster's class has the name of this one."""
        info = self.info or (yield from self._installed(timeout_s))
        if info.name != kind.__name__:
            raise BadArgument(f"the cluster replicates a {info.name}, not a {kind.__name__}")

    def _installed(self, timeout_s: float) -> Steps:
        deadline = time.monotonic() + timeout_s
        while (info := (description := (yield from self.describe(timeout_s))).info) is None:
            if description.dormant is not None:
                raise dormant_error(description)
            if time.monotonic() > deadline:
                raise Unavailable.timed_out(
                    "the cluster has no object yet; nothing was done: call raycons.start with "
                    "state_machine= again"
                )
            yield PAUSE_S
        return info

    def finish(
        self,
        request: Call | Query,
        outcome: CallOutcome,
        timeout_s: float,
        call: PlainCall | None = None,
    ) -> Steps:
        """The result of a call whose first request has had this outcome."""
        method = request.method
        deadline = time.monotonic() + timeout_s
        while outcome.status in (Status.BUSY, Status.NO_METHOD) or (
            call is not None and (outcome.status, outcome.value) == _UNKNOWN_CLASS
        ):
            if time.monotonic() > deadline:  # a stale query keeps reaching a member that is behind
                raise Unavailable.timed_out(f"no member could run {method}; nothing was done")
            yield PAUSE_S
            yield from self.look_up(method, timeout_s)
            if call is not None and outcome.status is Status.REFUSED:  # after an upgrade
                request, call = (yield from self.checked_request(call, timeout_s)), None
            request = self.kinds[method](method, request.arguments, request.keywords)
            if type(request) is Query and outcome.value == RETRIED:
                request = msgspec.structs.replace(request, is_retry=True)
            outcome = yield request
        if is_waiting(outcome):
            raise ConditionIsFalse(request)
        if outcome.status is Status.DEFERRED:
            outcome = yield from _afterwards(method, ask(FetchResult(outcome.id), timeout_s))
        if outcome.notices != self.notices:
            self.notices = outcome.notices
            with contextlib.suppress(NotApplied):
                yield from self._warn(timeout_s)
        with contextlib.suppress(MissingClass):
            return result_of(method, outcome, self.table)
        yield from _afterwards(method, self.describe(timeout_s, with_code=True))
        try:
            return result_of(method, outcome, self.table)
        except MissingClass as error:
            raise ResultGone(f"{method} has run, but its result is missing: {error}") from None

    def describe(self, timeout_s: float, *, with_code: bool = False) -> Steps:
        outcome = yield from ask(Describe(with_code), timeout_s)
        description = _decode_description(outcome.value)
        info = description.info
        if info is None:
            return description
        if with_code or info != self.info:
            table = CallerClasses()
            table.file = info.file
            for bundle in description.code:
                table.add(bundle)
            self.table = table
        self.conditions = frozenset(description.conditions)
        self.properties = frozenset(description.properties + description.cached_properties)
        self.kinds = {
            **dict.fromkeys(info.methods + description.cached_properties, Call),
            **dict.fromkeys(info.queries + description.properties, Query),
        }
        self.info = info
        keys = frozenset(description.classes)
        self._members = MemberClasses(
            keys, description.by_name, (*description.copied, *self._copied)
        )
        self._mark = BY_NAME * description.by_name
        if not description.notices:
            self.notices = outcome.notices
        return description

    def _warn(self, timeout_s: float) -> Steps:
        for topic, text in (yield from self.describe(timeout_s)).notices.items():
            if (key := (self.info.version if self.info else 0, topic)) not in self._warned:
                self._warned.add(key)  # once for each topic and version
                warnings.warn(text, RuntimeWarning, stacklevel=6)


def dormant_error(description: Description) -> PythonMismatch:
    """The error for a program that wants to use a dormant object as it is."""
    info = description.dormant
    assert info is not None
    return PythonMismatch(
        f"{info.name} takes no calls, because {description.dormant_reason}; nothing was changed: "
        f"to move the object to this program's code, call raycons.start with "
        f"state_machine={info.name} and version={info.version + 1}"
    )


def _afterwards(method: str, steps: Steps) -> Steps:
    """Steps after a call has taken effect, whose errors must not invite the caller to repeat it."""
    try:
        return (yield from steps)
    except Exception as error:
        raise ResultGone(f"{method} has run, but its result is missing: {error}") from error


def ask(query: Describe | Examine | FetchResult, timeout_s: float) -> Steps:
    """The outcome of a query, from a member that has restored its object."""
    deadline = time.monotonic() + timeout_s
    while (outcome := (yield query)).status is Status.BUSY:
        if time.monotonic() > deadline:
            raise Unavailable.timed_out(
                "the members have not restored their object within the timeout; nothing was done; "
                "see `raycons status`"
            )
        yield PAUSE_S
    return outcome
