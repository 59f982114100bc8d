"""Records the operations of a program on a key-value store.

    with Recorder("history.jsonl") as recorder:
        kv = recorder.wrap(cluster.kv())
        kv.put("x", b"1")

An exception decides what is recorded (`raycons.errors`):

- `NotApplied`, `Refused`, `BadArgument`: nothing, because the operation had no effect.
- anything else, including a cancelled task: an unknown outcome. A failed read changed nothing in
  any case, and is left out.

A history is checked as a whole, so it must be complete: every write to its keys must go through a
recorder. A recorder that is killed loses its last operations.
"""

import asyncio
import base64
import os
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable
from typing import Any, Self

import msgspec

from raycons.errors import BadArgument, Closed, NotApplied, Refused
from raycons.util import thread_locks
from raycons.verify.history import Operation, encoded
from raycons.verify.recorded import AsyncRecordedKv, RecordedKv, is_async

BUFFER_BYTES = 64 * 1024
READS = frozenset({"get"})
WITHOUT_EFFECT: tuple[type[BaseException], ...] = (NotApplied, Refused, BadArgument)


class Recorder:
    """Records the operations of the handles that it wraps, from any number of threads and tasks.

    Args:
        path: the file, which is overwritten.
        first_client: the lowest client number. Each process that records part of the same history
            needs a separate range.
        without_effect: exceptions from other client libraries that mean the operation had no
            effect.
        sessions: also record reads with `level="session"` or `max_lag`. Check such a history with
            the model `session`, and wrap only one handle.
        clock: a monotonic clock, in nanoseconds. Histories that you merge must use the same clock.
            All processes on a host share the default clock.

    Raises:
        OSError: the file cannot be written.
    """

    def __init__(
        self,
        path: str | os.PathLike[str],
        *,
        first_client: int = 0,
        without_effect: tuple[type[BaseException], ...] = (),
        sessions: bool = False,
        clock: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        # It contains the values, so a new file is for this user alone. See `close`.
        self._file = open(path, "wb", buffering=BUFFER_BYTES, opener=_open_private)  # noqa: SIM115
        self._callers = ClientIds(first_client)
        self._without_effect = (*WITHOUT_EFFECT, *without_effect)
        self.sessions = sessions
        self._clock = clock
        self._lock = thread_locks.Lock()
        self._under_way: set[Call] = set()

    def wrap(self, kv: Any) -> Any:
        """Wrap a handle to record `put`, `get`, `delete`, `append`, `compare_and_swap`, `cas`.

        Args:
            kv: a key-value handle from `raycons` or `raycons.aio`, or any object with some of these
                methods, either all blocking or all `async def`. A method may take extra keyword
                arguments. A blocking method that returns an awaitable raises TypeError, and its
                outcome is unknown.
        """
        return AsyncRecordedKv(kv, self) if is_async(kv) else RecordedKv(kv, self)

    def begin(self, op: str, key: str | bytes, value: Any = None, old: Any = None) -> Call:
        """Record that an operation is about to be sent.

        Raises:
            BadArgument: a value is not plain data, or a write contains None.
            Closed: the recorder was closed.
        """
        if value is None and op not in ("get", "delete"):
            raise BadArgument(f"{op} of None cannot be recorded: in a history, null means absent")
        name, plain, expected = _key(key), as_json(value), as_json(old)
        with self._lock:
            if self._file.closed:
                raise Closed("the recorder was closed; the operation was not sent")
            call = Call(self._callers.begin(), op, name, plain, expected, self._clock())
            self._under_way.add(call)
        return call

    def done(self, call: Call, out: Any) -> None:
        """Record the response."""
        returned = self._clock()
        self._finish(call, returned, as_json(out), known=True)

    def failed(self, call: Call, error: BaseException) -> None:
        """Record that the operation raised an exception."""
        harmless = call.op in READS or isinstance(error, self._without_effect)
        self._finish(call, None, None, known=harmless)

    def close(self) -> None:
        """Flush the buffer. In-flight operations are recorded with an unknown outcome."""
        with self._lock:
            if self._file.closed:
                return
            for call in self._under_way:
                if call.op not in READS:
                    self._file.write(encoded(call.ended(None, None)))
            self._under_way.clear()
            self._file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _finish(self, call: Call, returned: int | None, out: Any, *, known: bool) -> None:
        with self._lock:
            if call not in self._under_way:
                return  # the recorder was closed meanwhile
            self._under_way.remove(call)
            self._callers.end(call.client, known=known)
            if returned is not None or not known:
                self._file.write(encoded(call.ended(returned, out)))


class Call:
    """An operation in progress."""

    __slots__ = ("began", "client", "key", "old", "op", "value")

    def __init__(self, client: int, op: str, key: str, value: Any, old: Any, began: int) -> None:
        self.client = client
        self.op = op
        self.key = key
        self.value = value
        self.old = old
        self.began = began

    def ended(self, returned: int | None, out: Any) -> Operation:
        """The complete operation."""
        return Operation(
            self.client, self.op, self.key, self.began, returned, self.value, self.old, out
        )


def as_json(value: Any) -> Any:
    """A value in its form in a history; later changes of the value do not affect it.

    Bytes become their UTF-8 text, or else {"$base64": ...}. A history in which both "a" and b"a"
    are values therefore cannot tell them apart.

    >>> as_json(b"one"), as_json(bytes([255]))
    ('one', {'$base64': '/w=='})
    """
    if isinstance(value, bytes | bytearray | memoryview):
        return _text(bytes(value))
    if value is None or isinstance(value, str | bool | int):
        return value
    try:
        plain = msgspec.json.decode(msgspec.json.encode(value))
        if plain is None:
            raise ValueError("it would be null, which means absent")
        return plain
    except (TypeError, ValueError) as error:
        raise BadArgument(
            f"a history holds JSON values, but this {type(value).__name__} is not one: {error}"
        ) from error


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def _text(value: bytes) -> Any:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"$base64": base64.b64encode(value).decode()}


def _key(key: str | bytes) -> str:
    text = key if isinstance(key, str) else _text(key)
    return text if isinstance(text, str) else f"base64:{text['$base64']}"


class ClientIds:
    """Numbers the calling tasks and threads, so that none has two operations at once; thread-safe.

    A caller keeps its number until it ends; then another caller gets it. A number with an operation
    of unknown outcome is never reused, because nothing can follow an operation without an end.

    Args:
        first: the lowest number; each process that adds to one history needs a separate range.
    """

    def __init__(self, first: int = 0) -> None:
        self._fresh = first
        self._freed: deque[int] = deque()  # for finalizers, which must not take the lock
        self._lock = thread_locks.Lock()
        self._numbers: weakref.WeakKeyDictionary[object, _ClientIdLease] = (
            weakref.WeakKeyDictionary()
        )

    def begin(self) -> int:
        """The number for an operation that the present task or thread starts now."""
        caller = _current_caller()
        with self._lock:
            held = self._numbers.get(caller)
            if held is not None and not held.busy:
                held.busy = True
                return held.number
            number = self._free_number()
            if held is None:
                self._numbers[caller] = held = _ClientIdLease(number)
                held.end = weakref.finalize(caller, self._freed.append, number)
            return number

    def _free_number(self) -> int:
        if self._freed:
            return self._freed.popleft()
        self._fresh += 1
        return self._fresh - 1

    def end(self, number: int, *, known: bool) -> None:
        """The operation of `number` has ended; `known`: whether its outcome is known."""
        caller = _current_caller()
        with self._lock:
            held = self._numbers.get(caller)
            if held is None or held.number != number:
                if known:
                    self._freed.append(number)
            elif known:
                held.busy = False
            else:
                del self._numbers[caller]
                if held.end is not None:
                    held.end.detach()


class _ClientIdLease:
    """A caller's number."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.busy = True
        self.end: weakref.finalize[..., object] | None = None


def _current_caller() -> object:
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return task or threading.current_thread()
