"""The limit on nesting in commands, values and JSON input.

Decoders in C recurse until the thread's stack is full: for some 700 levels with `ulimit -s 256`,
and 170,000 with the default. Their RecursionError would let one member refuse a command that
another applies. So the checks here count levels without recursion, and `on_large_stack` decodes
what a small stack cannot.

Each level takes at least one byte, so data of up to `MAX_DEPTH` bytes needs no check.
"""

import gc
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import msgpack  # type: ignore[import-untyped]
import msgspec

from raycons.util.thread_locks import Lock

# Part of the log's format. It is also the fixed size of the stack of `msgpack.Unpacker`.
MAX_DEPTH = 1024

_LARGE_STACK_BYTES = 32 << 20  # four times the default of Linux
_resizing = Lock()  # the size for new stacks is global


def is_deep_msgpack(data: bytes) -> bool:
    r"""Whether more than `MAX_DEPTH` arrays and maps are open at some point.

    >>> is_deep_msgpack(b"\x91" * 1024 + b"\x07"), is_deep_msgpack(b"\x91" * 1025 + b"\x07")
    (False, True)
    """
    if len(data) <= MAX_DEPTH:
        return False
    unpacker = msgpack.Unpacker(read_size=len(data), max_buffer_size=len(data))
    unpacker.feed(data)
    try:
        unpacker.skip()  # which creates no objects
    except (ValueError, msgpack.OutOfData) as error:
        return isinstance(error, msgpack.StackError)
    return False


def may_be_deep_json(text: bytes | bytearray, max_depth: int = MAX_DEPTH) -> bool:
    """Whether the text has enough brackets for more than `max_depth` levels."""
    # `replace` is up to twenty times faster than `count`.
    return len(text) - len(text.replace(b"[", b"").replace(b"{", b"")) > max_depth


def is_deep(value: object, max_depth: int = MAX_DEPTH) -> bool:
    """Whether a tree of plain lists and dicts has more than `max_depth` levels.

    >>> is_deep([{"a": 1}], 2), is_deep([{"a": []}], 2)
    (False, True)
    """
    level = [value]
    for _ in range(max_depth):
        if not (level := gc.get_referents(*level)):  # the items of all its containers
            return False
    return any(isinstance(each, list | dict) for each in level)


def decode_json[T: bytes | bytearray, R](
    decode: Callable[[T], R], text: T, max_depth: int = MAX_DEPTH
) -> R:
    """Return `decode(text)`. Raises RecursionError for more than `max_depth` levels."""
    if len(text) <= max_depth or not may_be_deep_json(text, max_depth):
        return decode(text)
    with suppress(RecursionError):
        if not is_deep(value := decode(text), max_depth):
            return value
    raise RecursionError(_too_deep(max_depth))


def on_large_stack[A, R](function: Callable[[A], R], argument: A) -> R:
    """Call a function on a stack that has the same size everywhere, after a RecursionError."""
    with ThreadPoolExecutor(1, "raycons-deep") as thread:
        with _resizing:
            usual_bytes = threading.stack_size(_LARGE_STACK_BYTES)
            try:
                result = thread.submit(function, argument)
            finally:
                threading.stack_size(usual_bytes)
        return result.result()


def bounded_decoder[T](decoder: msgspec.msgpack.Decoder[T]) -> Callable[[bytes], T]:
    """Like `decoder.decode`, but accepts `MAX_DEPTH` levels on any stack, and never more."""
    decode = decoder.decode

    def bounded(data: bytes) -> T:
        if len(data) > MAX_DEPTH and is_deep_msgpack(data):
            raise msgspec.DecodeError(_too_deep(MAX_DEPTH))
        try:
            return decode(data)
        except RecursionError:
            return on_large_stack(decode, data)

    return bounded


def _too_deep(max_depth: int) -> str:
    return f"nested too deeply; the limit is {max_depth:,} levels"
