"""Stops inputs that have no end, before they fill the disks."""

import math
from operator import length_hint
from typing import Any

from raycons.errors import BadArgument
from raycons.util.numeric import whole_number

# For inputs that do not know their length, such as a generator.
MAX_INPUTS = 5_000_000
MAX_BYTES = 2 << 30


class InputLimit:
    """Counts the inputs of one `map`."""

    def __init__(self, inputs: object = (), max_inputs: Any = None) -> None:
        """See `cluster.map` for both; raises BadArgument."""
        self.is_exceeded = False
        self._count = self._size_bytes = 0
        self._max_inputs = self._max_bytes = math.inf
        if max_inputs is not None:
            count = whole_number(max_inputs)
            if count is None or count < 0:
                raise BadArgument(
                    f"max_inputs is {max_inputs!r}; expected a positive integer, or 0 for no limit"
                )
            self._max_inputs = count or math.inf
        elif length_hint(inputs, -1) < 0:
            self._max_inputs, self._max_bytes = MAX_INPUTS, MAX_BYTES

    def count(self, size_bytes: int) -> None:
        """Count the next input; raises BadArgument if it is one too many."""
        self._count += 1
        self._size_bytes += size_bytes
        if self._count > self._max_inputs:
            raise self._exceeded(f"{self._max_inputs:,} inputs")
        if self._size_bytes > self._max_bytes:
            raise self._exceeded(f"{self._max_bytes / (1 << 30):g} GiB")

    def _exceeded(self, limit: str) -> BadArgument:
        self.is_exceeded = True
        return BadArgument(
            f"the inputs did not end after {limit}, so their units were cancelled. For work that "
            "keeps arriving, use a queue: cluster.queue(name). If the inputs are finite, increase "
            "max_inputs= and call map again"
        )
