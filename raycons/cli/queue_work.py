"""`raycons queue QUEUE -- COMMAND`: runs a command for each item.

The command line reads only plain data from pickles: the user's classes are not here, and looking at
a queue must not run what an item says.
"""

from __future__ import annotations

import io
import json
import os
import pickle
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import IO, TYPE_CHECKING, Any, NoReturn

import msgspec

from raycons.cli import children
from raycons.cli.output import note
from raycons.errors import LockLost, QueueEmpty

if TYPE_CHECKING:
    from raycons.client.blocking_queues import Item, Queue

CODECS = ("cloudpickle", "json", "msgpack", "bytes")
RESULT_BYTES = 64 * 1024  # the end of the output that becomes the result
ERROR_BYTES = 1500


class _PlainData(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> NoReturn:
        raise ValueError(f"it contains a {module}.{name}, which only a Python program can read")


def as_bytes(data: bytes, codec: str) -> bytes:
    """A stored value for a command: text and bytes as they are, others as JSON; raises ValueError.

    >>> as_bytes(pickle.dumps({"to": "ada"}), "cloudpickle")
    b'{"to": "ada"}'
    """
    value: Any = data
    try:
        if codec == "cloudpickle":
            value = _PlainData(io.BytesIO(data)).load()
        elif codec != "bytes":
            value = (msgspec.json.decode if codec == "json" else msgspec.msgpack.decode)(data)
        if isinstance(value, bytes):
            return value
        text = value if isinstance(value, str) else json.dumps(value, default=repr)
        return text.encode("utf-8", "surrogateescape")
    except Exception as error:  # noqa: BLE001 - decoders raise many types
        raise ValueError(f"cannot show it as {codec} (see --codec): {error}") from None


def stored(data: bytes, codec: str) -> bytes:
    """The stored form of text from the command line; programs get a `str`, except with "bytes"."""
    from raycons.client.codecs import codec_named

    if codec == "bytes":
        return data
    errors = "surrogateescape" if codec == "cloudpickle" else "backslashreplace"
    return codec_named(codec).encode(data.decode("utf-8", errors))


def work_off(queue: Queue[bytes], codec: str, command: Sequence[str], timeout: float | None) -> int:
    """Work until no item has come for `timeout` seconds, or a signal; returns the exit code."""
    children.check_runnable(command)
    signals = children.Signals()
    while True:
        try:
            with queue.take(timeout=timeout) as item, children.signals_passed_on() as signals:
                _work_on(item, codec, command, signals)
        except QueueEmpty:
            return 0
        except LockLost as error:
            note(f"raycons: {error}")
        if signals.last:
            return 128 + signals.last


def _work_on(
    item: Item[bytes], codec: str, command: Sequence[str], signals: children.Signals
) -> None:
    """Run the command, and finish the item."""
    try:
        value = as_bytes(item.value, codec)
    except ValueError as error:
        _failed(item, str(error))
        return
    environment = {
        **os.environ,
        children.TOKEN: str(item.token),
        "RAYCONS_ITEM": str(item.id),
        "RAYCONS_DELIVERIES": str(item.deliveries),
    }
    with tempfile.TemporaryFile() as stdin:
        stdin.write(value)
        stdin.seek(0)
        pipe = subprocess.PIPE
        process = subprocess.Popen(
            children.bound(command), env=environment, stdin=stdin, stdout=pipe, stderr=pipe
        )
        signals.processes.append(process)
        output = _Copy(process.stdout, sys.stdout.buffer, RESULT_BYTES)
        errors = _Copy(process.stderr, sys.stderr.buffer, ERROR_BYTES)
        code = children.wait(process, item.lost)
        result, said = output.end(), errors.end().decode("utf-8", "backslashreplace").strip()
    if code is None:
        note(f"raycons: item {item.id} was taken away, and the command ended")
        item.give_back()
    elif code:
        how = f"exit code {code}" if code > 0 else f"signal {-code} ({signal.strsignal(-code)})"
        _failed(item, f"{how}: {said}" if said else how)
    else:
        item.done(stored(result, codec) if result else None)


def _failed(item: Item[bytes], error: str) -> None:
    note(f"raycons: item {item.id} failed: {error.splitlines()[0]}")
    item.give_back(error)


class _Copy(threading.Thread):
    """Passes a command's output on, and keeps its last bytes."""

    def __init__(self, source: IO[bytes] | None, target: IO[bytes], most_bytes: int) -> None:
        super().__init__(daemon=True)
        assert source is not None
        self._source, self._sink, self._most_bytes = source, target, most_bytes
        self._kept = b""
        self.start()

    def run(self) -> None:
        with self._source:
            while data := os.read(self._source.fileno(), 64 * 1024):
                self._kept = (self._kept + data)[-self._most_bytes :]
                with suppress(OSError):  # nobody reads on; the command must not block for it
                    self._sink.write(data)
                    self._sink.flush()

    def end(self) -> bytes:
        """The last bytes; a process that the command has left behind may keep the pipe open."""
        self.join(children.ENDING_S)
        return self._kept
