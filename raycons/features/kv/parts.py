"""Values above the size limit, stored in parts under the keys PREFIX0, PREFIX1, ...

The caller stores their number afterwards, so a reader looks only for values that are whole.
"""

from collections.abc import Awaitable, Callable

from raycons.features.kv.handle import AsyncKv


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
