"""`raycons queue QUEUE -- COMMAND`: runs a command for each item.

The command line reads only plain data from pickles: the user's classes are not here, and looking at
a queue must not run what an item says.
"""

from __future__ import annotations

import io
import json
import os
import pickle
import re
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import IO, TYPE_CHECKING, Any, NoReturn

import msgspec

from raycons.cli import child_process
from raycons.cli.output import note
from raycons.errors import BadArgument, LockLost, QueueEmpty

if TYPE_CHECKING:
    from raycons.features.queues.blocking import Item, Queue

CODECS = ("cloudpickle", "json", "msgpack", "bytes")
RESULT_BYTES = 64 * 1024  # the end of the output that becomes the result
ERROR_BYTES = 1500
MAX_SAMPLED = 100  # items that are decoded to learn whether the codec is wrong


class _RestrictedUnpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> NoReturn:
        raise ValueError(f"it contains a {module}.{name}, which only a Python program can read")


def as_bytes(data: bytes, codec: str) -> bytes:
    """A stored value for a command: text and bytes as they are, others as JSON; raises ValueError.

    >>> as_bytes(pickle.dumps({"to": {"bob", "ada"}, "logo": b"PNG"}), "cloudpickle")
    b'{"to": ["ada", "bob"], "logo": "UE5H"}'
    """
    value: Any = data
    try:
        if codec == "cloudpickle":
            value = _RestrictedUnpickler(io.BytesIO(data)).load()
        elif codec != "bytes":
            value = (msgspec.json.decode if codec == "json" else msgspec.msgpack.decode)(data)
        if isinstance(value, bytes | bytearray):
            return bytes(value)
        text = value if isinstance(value, str) else json.dumps(_for_json(value))
        return text.encode("utf-8", "surrogateescape")
    except Exception as error:  # noqa: BLE001 - decoders raise many types
        raise ValueError(f"cannot read it as {codec} (see --codec): {error}") from None


def _for_json(value: Any) -> Any:
    """The value with sets as sorted lists, bytes in base64, and times in RFC 3339."""
    match value:
        case dict():
            return {_for_json(key): _for_json(each) for key, each in value.items()}
        case list() | tuple():
            return tuple(map(_for_json, value))
        case set() | frozenset():
            try:
                return tuple(sorted(map(_for_json, value)))
            except TypeError:  # of several types
                return tuple(sorted(map(_for_json, value), key=json.dumps))
        case _:
            return msgspec.to_builtins(value)


def encode_text(data: bytes, codec: str) -> bytes:
    """The stored form of text from the command line; programs get a `str`, except with "bytes"."""
    from raycons.runtime.serialization.codecs import codec_named

    if codec == "bytes":
        return data
    errors = "surrogateescape" if codec == "cloudpickle" else "backslashreplace"
    return codec_named(codec).encode(data.decode("utf-8", errors))


class _Stopped(BaseException):
    """A signal has ended the wait for an item."""


class _Signals:
    """The signals that ask this worker to stop."""

    def __init__(self) -> None:
        self.numbers: list[int] = []
        self.is_idle = False  # whether the next one raises `_Stopped`

    def received(self, number: int) -> None:
        self.numbers.append(number)
        if self.is_idle:
            self.is_idle = False
            raise _Stopped

    def interrupted(self, code: int | None) -> bool:
        """Whether they have ended the command; a terminal and systemd signal it, too."""
        if code is None:
            return len(self.numbers) > 1
        return any(code in (-number, 128 + number) for number in self.numbers)

    @property
    def exit_code(self) -> int:
        """0 after an orderly stop; otherwise that of a shell."""
        return 0 if self.numbers in ([], [signal.SIGTERM]) else 128 + self.numbers[-1]


def run_worker(
    queue: Queue[bytes], codec: str, command: Sequence[str], timeout: float | None
) -> int:
    """Work until no item has come for `timeout` seconds, or a signal; returns the exit code.

    Raises BadArgument if the codec can decode no item.
    """
    child_process.check_runnable(command)
    signals, has_decoded = _Signals(), False
    with child_process.handling_signals(signals.received):
        while (item := _take(queue, timeout, signals)) is not None:
            try:
                with item:
                    try:
                        value = as_bytes(item.value, codec)
                    except ValueError as error:
                        if not has_decoded:
                            _check_codec(queue, codec, item, error)
                        _report_failure(item, str(error))
                    else:
                        _process_item(item, value, codec, command, signals, queue._builder.attempts)
                    has_decoded = True
            except LockLost as error:
                note(f"raycons: {error}")
    return signals.exit_code


def _take(queue: Queue[bytes], timeout: float | None, signals: _Signals) -> Item[bytes] | None:
    """The next item; None after the timeout or a signal."""
    try:
        signals.is_idle = True
        return None if signals.numbers else queue.take(timeout=timeout)
    except QueueEmpty, _Stopped:
        return None
    finally:
        signals.is_idle = False


def _check_codec(queue: Queue[bytes], codec: str, item: Item[bytes], error: ValueError) -> None:
    """Decline an unreadable item and raise BadArgument, unless the codec can decode another."""
    items = queue.items(MAX_SAMPLED + queue.length().failed)
    for other in (each for each in items if not each.failed):
        with suppress(ValueError):
            as_bytes(other.value, codec)
            return
    item.decline()
    raise BadArgument(
        f"no item of queue {queue.name!r} is readable, so all remain in the queue. Item "
        f"{item.id}: {error}. If only this item is bad, delete it with --discard --id {item.id}"
    )


def _process_item(
    item: Item[bytes],
    value: bytes,
    codec: str,
    command: Sequence[str],
    signals: _Signals,
    attempts: int,
) -> None:
    """Run the command, and finish the item."""
    from raycons.runtime.state_machines.kv.queues.attempts import INTERRUPTED, may_repeat_call

    environment = {
        **os.environ,
        child_process.TOKEN_VARIABLE: str(item.token),
        "RAYCONS_ITEM": str(item.id),
        "RAYCONS_DELIVERIES": str(item.deliveries),
    }
    with tempfile.TemporaryFile() as stdin:
        stdin.write(value)
        stdin.seek(0)
        pipe = subprocess.PIPE
        process = child_process.start(
            command, env=environment, stdin=stdin, stdout=pipe, stderr=pipe
        )
        output = _OutputTee(process.stdout, sys.stdout.buffer, RESULT_BYTES)
        errors = _OutputTee(process.stderr, sys.stderr.buffer, ERROR_BYTES)
        code = child_process.wait(process, lambda: item.lost.is_set() or len(signals.numbers) > 1)
        result, said = output.tail(), errors.tail().decode("utf-8", "backslashreplace").strip()
    if signals.interrupted(code) and not may_repeat_call(attempts):
        _report_failure(item, INTERRUPTED)
    elif signals.interrupted(code):
        note(f"raycons: item {item.id} was requeued without using up an attempt")
        item.decline()
    elif code is None:
        note(f"raycons: item {item.id} was taken away, so the command was stopped")
        item.give_back()
    elif code:
        how = f"exit code {code}" if code > 0 else f"signal {-code} ({signal.strsignal(-code)})"
        _report_failure(item, f"{how}: {said}" if said else how)
    else:
        item.done(encode_text(result, codec) if result else None)


def _report_failure(item: Item[bytes], error: str) -> None:
    note(f"raycons: item {item.id} failed: {error.splitlines()[0]}")
    item.give_back(error)


class _OutputTee(threading.Thread):
    """Passes a command's output on, and keeps its last bytes."""

    def __init__(self, source: IO[bytes] | None, target: IO[bytes], most_bytes: int) -> None:
        super().__init__(daemon=True)
        assert source is not None
        self._source, self._sink, self._most_bytes = source, target, most_bytes
        self._kept, self._size_bytes = b"", 0
        self.start()

    def run(self) -> None:
        with self._source:
            while data := os.read(self._source.fileno(), 64 * 1024):
                self._kept = (self._kept + data)[-self._most_bytes :]
                self._size_bytes += len(data)
                with suppress(OSError):  # nobody reads on; the command must not block for it
                    self._sink.write(data)
                    self._sink.flush()

    def tail(self) -> bytes:
        """The last bytes; the command may have passed the pipe to a server, as `ssh` does."""
        self.join(child_process.TERMINATE_TIMEOUT_S)
        kept = self._kept
        if self._size_bytes > len(kept):  # the cut may be inside a character of UTF-8
            kept = re.sub(rb"\A[\x80-\xbf]{1,3}", b"", kept)
        return kept
