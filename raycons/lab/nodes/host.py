"""Runs one node from its start to its crash. It has no clock and does no I/O.

A back end calls `start`, and then `deliver`, `request` and `fire`, one at a time. It must sync the
changes of a call and of all earlier ones before it acts on the call's messages, replies and
decisions. After a crash or a NodeError, it creates a new host from the synced changes.
"""

import copy
import inspect
import math
import sys
from bdb import BdbQuit
from collections.abc import Iterable, Sequence
from operator import attrgetter
from random import Random
from typing import Any, TypeGuard

import msgspec

from raycons.errors import BadArgument
from raycons.lab.nodes.inspection import class_attributes
from raycons.lab.nodes.journal import Change, Journal, PersistentField
from raycons.lab.nodes.mistakes import Line, NodeError, check_handler, storm_error, user_error
from raycons.lab.nodes.node import Node
from raycons.lab.nodes.request import OPERATIONS, Request
from raycons.lab.nodes.values import are_frozen, copy_value, format_call
from raycons.runtime.serialization import type_hints
from raycons.util.numeric import real_number

MAX_SENDS = 10_000  # by one call of a handler
SAMPLED_SENDS = 61  # one in so many notes its line of code, for the report of a storm

_RECEIVER = attrgetter("to")


class _MutableFields(dict[str, Any]):
    """The fields of a message, of which each delivery needs its own copy."""

    __slots__ = ("names",)
    names: list[str]  # of those that can change


class Send(msgspec.Struct, gc=False):
    """A message for `Host.deliver` at another member, or at the same one."""

    to: str
    kind: str
    fields: dict[str, Any]


class Reply(msgspec.Struct, array_like=True, frozen=True):
    """An answer to a request that any member may have received. Only the first one counts."""

    request_id: int
    result: str | None
    refused: bool


class Effects(msgspec.Struct):
    """What one call of a handler asks of the back end."""

    changes: Sequence[Change] = ()  # to append to the journal as one record, and sync first
    sends: list[Send] = []
    replies: list[Reply] = []
    timers: dict[str, float | None] = {}  # the new deadlines; None: canceled
    decisions: list[tuple[Any, Any]] = []  # for `AgreementMonitor.observe`
    announcements: list[tuple[str, Any]] = []  # each change of (role, term)


def is_node_class(protocol: object) -> TypeGuard[type[Node]]:
    """Whether `protocol` is a subclass of `Node`."""
    return isinstance(protocol, type) and issubclass(protocol, Node)


def client_operations(protocol: type[Node]) -> tuple[str, ...]:
    """The operations that clients may request; none if the class has no `on_request`."""
    return tuple(protocol.operations) if hasattr(protocol, "on_request") else ()


def check_class(protocol: type[Node]) -> None:
    """Raise BadArgument for the mistakes that are visible without running the class."""
    check_handler.cache_clear()  # the class may have changed since its last use
    operations: object = protocol.operations
    if not isinstance(operations, tuple | list) or any(op not in OPERATIONS for op in operations):
        raise BadArgument(
            f"{protocol.__name__}.operations is {operations!r}: expected some of {OPERATIONS}"
        )
    for name in ("name", "members", "peers", "majority", "now", "random"):
        if hasattr(protocol, name):
            raise BadArgument(f"{protocol.__name__}.{name}: Node sets this field; use another name")
    for name, value in inspect.getmembers(protocol):
        if isinstance(value, PersistentField) and not value.name:  # assigned to a finished class
            value.name = name
        if isinstance(value, PersistentField) and value.name != name:
            raise BadArgument(f"{name} and {value.name} each need their own persistent(...)")
        if isinstance(value, tuple) and any(isinstance(each, PersistentField) for each in value):
            raise BadArgument(f"remove the comma after `{name} = persistent(...)`")
    parameters = {"__init__": ["self"], "on_start": ["self"], "on_request": ["self", "request"]}
    for name, method in inspect.getmembers(protocol, inspect.isfunction):
        code = method.__code__
        line = Line(code.co_filename, code.co_firstlineno, name)
        suspends = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
        if name.startswith("on_") and code.co_flags & suspends:
            raise BadArgument(f"a handler cannot be async or yield; to wait, set a timer\n{line}")
        if name in parameters:
            try:
                type_hints.signature(method).bind(*parameters[name])
            except TypeError:
                raise BadArgument(
                    f"expected {name}({', '.join(parameters[name])})\n{line}"
                ) from None


def timer_key(name: str, fields: dict[str, Any]) -> str:
    """The key of a timer in `Host.timers`.

    >>> timer_key("retry", {}), timer_key("retry", {"slot": 3})
    ('retry', 'retry(slot=3)')
    """
    return format_call(name, sorted(fields.items())) if fields else name


def timer_name(key: str) -> str:
    """The name in a timer's key."""
    return key.partition("(")[0]


def _class_fields(protocol: type) -> tuple[dict[str, Any], dict[str, Any]]:
    """The initial values of the persistent fields, and of containers that nodes must not share."""
    fields = sorted(class_attributes(protocol).items())
    return (
        {name: value.initial for name, value in fields if isinstance(value, PersistentField)},
        {name: value for name, value in fields if type(value).__hash__ is None},
    )


class Host:
    """A node with its timers. `disk` has the member's earlier changes."""

    def __init__(
        self,
        protocol: type[Node],
        name: str,
        members: Sequence[str],
        random: Random,
        disk: Sequence[Change] = (),
    ) -> None:
        self.name = name
        self.timers: dict[str, float] = {}  # the deadline of each timer that is set
        self._timer_fields: dict[str, dict[str, Any]] = {}  # of those that have any
        self._protocol: type = protocol
        self._members = tuple(members)
        self._now = 0.0
        self._effects = Effects()
        self._announced: tuple[str, Any] | None = None
        self._sent: dict[str, int] = {}  # by kind
        self._senders: dict[str, Line] = {}  # a line that has sent each kind
        self.node = node = protocol.__new__(protocol)  # `start` calls `__init__`
        node._host, node.name, node.members, node.random = self, name, list(members), random
        node.peers = [member for member in members if member != name]
        node.majority = len(members) // 2 + 1
        initial, containers = _class_fields(protocol)
        if containers:
            vars(node).update(copy.deepcopy(containers))
        self.journal = Journal(vars(node), initial, disk)

    # For the back end. Each call raises NodeError if the user's code fails.

    def start(self, now: float) -> Effects:
        self._effects = self._call(now, "__init__", (), {})
        changes = self._effects.changes
        effects = self._call(now, "on_start", (), {})
        effects.changes = [*changes, *effects.changes]
        for field, value in vars(self.node).items():
            if isinstance(value, PersistentField):
                raise NodeError(f"move `{field} = persistent(...)` from a method to the class body")
        return effects

    def deliver(self, now: float, sender: str, kind: str, fields: dict[str, Any]) -> Effects:
        if type(fields) is _MutableFields:
            names, fields = fields.names, dict(fields)
            for name in names:
                fields[name] = copy_value(fields[name])
        return self._call(now, "on_" + kind, (sender,), fields)

    def request(self, now: float, request: Request) -> Effects:
        """Handle a client's request. Never pass the same request to a cluster twice."""
        return self._call(now, "on_request", (request,), {})

    def fire(self, now: float, timer: str) -> Effects:
        """Handle a timer. It does nothing if the timer is not set, or is not due yet."""
        if self.timers.get(timer, math.inf) > now:
            return Effects()
        del self.timers[timer]
        return self._call(now, "on_" + timer_name(timer), (), self._timer_fields.pop(timer, {}))

    def recover(self, disk: Sequence[Change]) -> None:
        """Read the persistent fields from the disk again, as an unpickled host must."""
        remarks, (initial, _) = self.journal.remarks, _class_fields(self._protocol)
        self.journal = Journal(vars(self.node), initial, disk)
        self.journal.remarks = remarks

    def remarks(self) -> dict[str, str]:
        """The changes that persistent fields have missed since the start, by topic.

        It compares whole fields, so call it only at a crash and at the end of a run.
        """
        self.journal.audit()
        return dict(self.journal.remarks)

    def storm(self) -> NodeError:
        """The error for a back end that has too many messages in flight after this node's send."""
        count, kind = max((count, kind) for kind, count in self._sent.items())
        return storm_error(
            f'A storm of messages: {self.name} has sent "{kind}" {count:,} times. Check for '
            "handlers that answer each other forever, and use a timer for anything periodic.\n"
            f"{self._senders[kind]}"
        )

    def _call(
        self, now: float, handler: str, arguments: tuple[Any, ...], fields: dict[str, Any]
    ) -> Effects:
        self._now = self.node.now = now
        effects = self._effects
        try:
            result = getattr(self.node, handler)(*arguments, **fields)
            if handler == "on_request" and isinstance(result, str) and not effects.replies:
                raise NodeError(
                    "returning a result has no effect; call self.reply(request, result)"
                )
            effects.changes = self.journal.take_changes()
        except BdbQuit:
            raise
        except Exception as error:
            raise user_error(f"{self.name} failed in {handler}", error) from error
        self._effects = Effects()
        if len(effects.sends) > 1:  # a loop over a set of names must not change the run
            effects.sends.sort(key=_RECEIVER)
        return effects

    # For the node. A mistake raises at once, so that the traceback has the user's line.

    def send(self, to: str | Iterable[str], kind: str, fields: dict[str, Any]) -> None:
        receivers = [to] if isinstance(to, str) or not hasattr(to, "__iter__") else list(to)
        for member in receivers:
            if member not in self._members:
                names = ", ".join(self._members)
                raise NodeError(f"cannot send to {member!r}: the members are {names}")
        check_handler(self._protocol, "message", kind, tuple(fields))
        if not are_frozen(fields.values()):
            given, fields = fields, _MutableFields(fields)
            fields.names = []
            for name, value in given.items():
                if not are_frozen((value,)):
                    fields[name] = copy_value(value)
                    fields.names.append(name)
        sends = self._effects.sends
        for member in receivers:
            sends.append(Send(str(member), kind, fields))
        count = self._sent.get(kind, 0)
        self._sent[kind] = count + len(receivers)
        if count % SAMPLED_SENDS < len(receivers):
            caller = sys._getframe(2)
            code = caller.f_code
            self._senders[kind] = Line(code.co_filename, caller.f_lineno, code.co_name)
        if len(sends) > MAX_SENDS:
            raise storm_error(f"a storm of messages: one call sent more than {MAX_SENDS:,}")

    def set_timer(self, name: str, seconds: float, fields: dict[str, Any]) -> None:
        check_handler(self._protocol, "timer", name, tuple(fields))
        delay_s = seconds if type(seconds) is float else real_number(seconds)
        if delay_s is None or not 0 <= delay_s < math.inf:
            raise NodeError(f"a timer needs a number of seconds, 0 or more, not {seconds!r}")
        if fields:
            fields = copy_value(fields)
            self._timer_fields[name := timer_key(name, fields)] = fields
        self.timers[name] = self._effects.timers[name] = self._now + delay_s

    def cancel_timer(self, name: str, fields: dict[str, Any]) -> None:
        check_handler(self._protocol, "timer", name, tuple(fields), partial=True)
        for key in [key for key in self.timers if timer_name(key) == name]:
            if fields.items() <= self._timer_fields.get(key, {}).items():
                del self.timers[key]
                self._timer_fields.pop(key, None)
                self._effects.timers[key] = None

    def answer(self, request: object, result: object, *, refused: bool) -> None:
        """See `Node.reply` and `Node.refuse`."""
        if not isinstance(request, Request):
            raise NodeError(f"expected the Request that on_request received, not {request!r}")
        if request.op != "get":
            result = None
        if result is not None and not isinstance(result, str):
            raise NodeError(f"the result of a get is a string, or None if absent, not {result!r}")
        self._effects.replies.append(Reply(request.id, result, refused))

    def decide(self, slot: Any, value: Any) -> None:
        try:
            hash(slot)
        except TypeError:
            raise NodeError(f"a slot must be a number, a string or a tuple, not {slot!r}") from None
        self._effects.decisions.append(copy_value((slot, value)))

    def announce(self, role: object, term: Any) -> None:
        if not isinstance(role, str):
            raise NodeError(f'a role must be a string such as "leader", not {role!r}')
        if (role, term) != self._announced:
            self._announced = role, copy_value(term)
            self._effects.announcements.append(self._announced)
