"""The real-time order of operations, in the form that the search needs.

Number the operations that returned by their return: 0, 1, 2, ... The search is at `position` p when
the first p of them have been linearized and the next has not. An operation may come next exactly if
everything that returned before its call has been linearized, that is, if `opens`, the number of
returns before its call, is at most p. (These returns are the first `opens` ones.)

So p and the operations linearized ahead of it describe everything linearized. The operations ahead
were all called before return p, so there are at most as many as clients. A state therefore needs
one bit for each operation in progress at the same time. Lowe's algorithm needs one for each
operation of the history: 12 kB per state for 100,000 operations.
"""

import heapq
from bisect import bisect_left
from collections.abc import Sequence
from itertools import pairwise

from raycons.verify.history import Operation

NOT_RETURNED = -1


class RealTimeOrder:
    """The real-time order of operations, which are identified by their index in `ops`.

    Attributes:
        known: those that returned, by their call.
        by_return: the same, by their return.
        unknown: the others, by their call.
        rank: for each operation, its index in `by_return`, or NOT_RETURNED.
        opens: for each operation, the number of returns before its call.
        bit: for each operation, its bit while it is linearized and its return is still ahead.
            Operations that can be in this state at the same time have different bits.
        predecessor: the same client's earlier operation, if that returned at the very instant of
            the call, so that the clock does not show which came first.
    """

    def __init__(self, ops: Sequence[Operation]) -> None:
        calls = sorted(range(len(ops)), key=lambda op: ops[op].call)
        self.known = [op for op in calls if not ops[op].unknown]
        self.unknown = [op for op in calls if ops[op].unknown]
        # Of equal returns the earlier call comes first; any order is correct.
        self.by_return = sorted(self.known, key=lambda op: _end(ops[op]))
        self.rank = [NOT_RETURNED] * len(ops)
        for rank, op in enumerate(self.by_return):
            self.rank[op] = rank
        returns = [_end(ops[op]) for op in self.by_return]
        self.opens = [bisect_left(returns, op.call) for op in ops]
        self.bit = self._bits(ops)
        self.predecessor = _predecessors(ops)

    def _bits(self, ops: Sequence[Operation]) -> list[int]:
        bits = [0] * len(ops)
        under_way: list[tuple[int, int]] = []  # (return, bit number)
        free: list[int] = []
        used = 0
        for op in self.known:
            while under_way and under_way[0][0] < ops[op].call:
                heapq.heappush(free, heapq.heappop(under_way)[1])
            if free:
                number = heapq.heappop(free)
            else:
                number, used = used, used + 1
            bits[op] = 1 << number
            heapq.heappush(under_way, (_end(ops[op]), number))
        for number, op in enumerate(self.unknown, used):
            bits[op] = 1 << number
        return bits

    def advance(self, position: int, taken: int) -> tuple[int, int]:
        """Pass the returns of all operations that were linearized early, and release their bits."""
        by_return, bit = self.by_return, self.bit
        while position < len(by_return) and taken & bit[by_return[position]]:
            taken ^= bit[by_return[position]]
            position += 1
        return position, taken


def _end(op: Operation) -> int:
    assert op.returned is not None
    return op.returned


def _predecessors(ops: Sequence[Operation]) -> dict[int, int]:
    by_client = sorted(range(len(ops)), key=lambda op: (ops[op].client, ops[op].call))
    return {
        later: earlier
        for earlier, later in pairwise(by_client)
        if ops[earlier].client == ops[later].client and ops[earlier].returned == ops[later].call
    }
