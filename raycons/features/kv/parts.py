"""Records that take several keys under one prefix.

A value above the size limit is stored in parts under the keys PREFIX0, PREFIX1, ... The caller
stores their number afterwards, so a reader looks only for values that are whole.
"""

from collections.abc import AsyncIterator, Awaitable, Callable

from raycons.features.kv.handle import AsyncKv
from raycons.runtime.state_machines.kv.keys import after_prefix


async def put_parts(
    put: Callable[[bytes, bytes], Awaitable[object]], prefix: bytes, value: bytes, part_bytes: int
) -> int:
    """Store a value with one `put(key, part)` after the other; returns the number of parts."""
    starts = range(0, len(value), part_bytes)
    for number, start in enumerate(starts):
        await put(prefix + b"%d" % number, value[start : start + part_bytes])
    return len(starts)


async def get_parts(kv: AsyncKv[bytes], prefix: bytes, count: int) -> bytes | None:
    """The value that has so many parts; None if it was deleted in the meantime."""
    parts = []
    for number in range(count):
        part = await kv.get(prefix + b"%d" % number)
        if part is None:
            return None
        parts.append(part)
    return b"".join(parts)


async def subfolders(kv: AsyncKv[bytes], prefix: bytes, start: bytes = b"") -> AsyncIterator[bytes]:
    """The names between `prefix` and the next slash, from the key `start` on; one read for each."""
    start, end = start or prefix, after_prefix(prefix)
    while found := await kv.range(start=start, end=end, limit=1, keys_only=True, counted=False):
        name = found[0].key.removeprefix(prefix).partition(b"/")[0]
        yield name
        start = after_prefix(prefix + name + b"/")
