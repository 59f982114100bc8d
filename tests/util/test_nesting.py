"""The checks of nesting count levels exactly, whatever the bytes look like."""

import json
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raycons.util.nesting import MAX_DEPTH, bounded_decoder, decode_json, is_deep_msgpack

# Arrays and maps of each width, which have one item.
LEVELS = [b"\x91", b"\xdc\0\1", b"\xdd\0\0\0\1", b"\x81\xa1a", b"\xde\0\1\xc0", b"\xdf\0\0\0\1\7"]


def nested(levels: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(levels - 1):
        value = [value]
    return value


def on_stack[R](size_kib: int, function: Callable[[], R]) -> R:
    usual_bytes = threading.stack_size(size_kib << 10)
    try:
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(function).result()
    finally:
        threading.stack_size(usual_bytes)


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("size_kib", [128, 65_536])
def test_the_limit_is_the_same_on_any_stack(level: bytes, size_kib: int) -> None:
    decode = bounded_decoder(msgspec.msgpack.Decoder())
    assert on_stack(size_kib, lambda: decode(level * MAX_DEPTH + b"\7"))
    with pytest.raises(msgspec.DecodeError, match="the limit is 1,024 levels"):
        on_stack(size_kib, lambda: decode(level * (MAX_DEPTH + 1) + b"\7"))
    assert threading.stack_size() == 0


def test_only_open_containers_count() -> None:
    wide = [b"\x91" * 5000, "[" * 5000, [[[]]] * 5000]
    assert not is_deep_msgpack(msgspec.msgpack.encode(wide))
    assert decode_json(json.loads, json.dumps(wide[1:]).encode()) == wide[1:]


@given(st.binary(), st.integers(MAX_DEPTH - 5, MAX_DEPTH + 5))
def test_no_item_hides_the_levels_after_it(item: bytes, levels: int) -> None:
    data = b"\x92" + item + b"\x91" * (levels - 1) + b"\7"
    is_deep = is_deep_msgpack(data)
    try:
        msgspec.msgpack.decode(item, type=msgspec.Raw)
    except msgspec.DecodeError:
        return
    assert is_deep == (levels > MAX_DEPTH)


@pytest.mark.parametrize("levels", [MAX_DEPTH + 1, 1_000_000])
@pytest.mark.parametrize(("begin", "end"), [(b"[", b"]"), (b'{"a":', b"}")])
def test_json_has_the_same_limit(begin: bytes, end: bytes, levels: int) -> None:
    assert decode_json(json.loads, begin * MAX_DEPTH + b'"["' + end * MAX_DEPTH)
    with pytest.raises(RecursionError, match="the limit is 1,024 levels"):
        decode_json(json.loads, begin * levels + b"7" + end * levels)
