"""A client's operation on the key-value store that a protocol implements."""

from collections.abc import MutableMapping
from typing import Any, NamedTuple

OPERATIONS = ("get", "put", "append")


class Request(NamedTuple):
    """A client's operation. The client sends it once, to one member. You can send and store it."""

    id: int
    """Unique among the requests of all clients."""
    op: str
    """One of "get", "put" and "append"."""
    key: str
    """The key to read or write."""
    value: Any = None
    """The string to put or append; None for a get."""

    def apply(self, values: MutableMapping[str, Any]) -> Any:
        """Execute the request on a dictionary, and return the result for the client.

        >>> values = {"x": "a"}
        >>> Request(1, "append", "x", "b").apply(values)
        >>> Request(2, "get", "x").apply(values)
        'ab'
        """
        old = values.get(self.key)
        if self.op == "get":
            return old
        values[self.key] = self.value if self.op == "put" else (old or "") + self.value
        return None
