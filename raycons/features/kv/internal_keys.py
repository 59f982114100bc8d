"""Ranges leave out the keys of raycons itself, unless they contain no others.

These keys hold code and passwords. A span is the first key and the one after the last (b"": none).
"""

from raycons.runtime.client.names import INTERNAL
from raycons.runtime.state_machines.kv.keys import after_prefix

AFTER_INTERNAL = after_prefix(INTERNAL)


def is_internal(first: bytes, last: bytes) -> bool:
    """Whether a span has only internal keys."""
    return first.startswith(INTERNAL) and b"" < last <= AFTER_INTERNAL


def skips_internal(first: bytes, last: bytes | None, prefix: object) -> bool:
    """Whether to leave them out of a span. Without `last`, it is a single key.

    Programs that copy a cluster pass keys as bytes, so their `prefix` is b"".
    """
    if last is None or is_internal(first, last) or (isinstance(prefix, bytes) and not prefix):
        return False
    return first < AFTER_INTERNAL and not b"" < last <= INTERNAL


def around_internal(first: bytes, last: bytes) -> list[tuple[bytes, bytes]]:
    """The parts of a span before and after the internal keys.

    >>> around_internal(b"a", b"")
    [(b'a', b'raycons/'), (b'raycons0', b'')]
    """
    parts = []
    if first < INTERNAL:
        parts.append((first, min(last or INTERNAL, INTERNAL)))
    if not last or last >= AFTER_INTERNAL:
        parts.append((max(first, AFTER_INTERNAL), last))
    return parts
