"""The key-value store with session reads, which may be old, but never go back.

Writes are linearizable. A `get` may return what its key held at an earlier moment, but not at one
before the last that its client has seen or made. These are the session guarantees "monotonic reads"
and "read your writes" (Terry and others, 1994), for each key by itself.

Each `client` of the history is a session. A caller whose operation has an unknown outcome is a new
client afterwards, so its next read may return any value.
"""

from collections.abc import Callable, Sequence
from typing import Any

from raycons.verify.history import Operation
from raycons.verify.models.contract import IMPOSSIBLE, SEVERAL
from raycons.verify.models.kv import KeyValue


class Version:
    """The value after a write; `before` is the moment before that write."""

    __slots__ = ("_hash", "before", "index", "value")

    def __init__(self, value: Any, before: Version | None) -> None:
        self.value = value
        self.before = before
        self.index: int = 0 if before is None else before.index + 1
        self._hash = hash((value, before))

    def __hash__(self) -> int:
        return self._hash

    def __eq__(self, other: object) -> bool:
        """Whether the same values led to both, in the same order."""
        mine: Version | None = self
        yours = other if isinstance(other, Version) else None
        while mine is not yours:
            if mine is None or yours is None or mine._hash != yours._hash:
                return False
            if mine.value != yours.value:
                return False
            mine, yours = mine.before, yours.before
        return True

    def first_with(self, value: Any, least: int) -> int | None:
        """The first moment from `least` on that has this value; None: there is none."""
        found = None
        moment: Version | None = self
        while moment is not None and moment.index >= least:
            if moment.value == value:
                found = moment.index
            moment = moment.before
        return found


Seen = tuple[tuple[int, int], ...]  # clients, each with the last moment that it has seen
State = tuple[Version, Seen]


class Sessions(KeyValue):
    """`get` is a session read; the other operations are those of `KeyValue`."""

    def initial(self) -> State:
        """Absent, and no client has seen anything."""
        return Version(None, None), ()

    def step(self, state: State, op: Operation) -> Any:
        now, seen = state
        if op.op == "get":
            moment = now.first_with(op.out, dict(seen).get(op.client, 0))
            return IMPOSSIBLE if moment is None else (now, _with_seen(seen, op.client, moment))
        after = super().step(now.value, op)
        if after is IMPOSSIBLE:
            return IMPOSSIBLE
        if op.out is not False:
            now = Version(after, now)
        return now, seen if op.unknown else _with_seen(seen, op.client, now.index)

    def only_reads(self, op: Operation) -> bool:
        """A get. Later it would find the same moment, because later writes do not remove it."""
        return op.op == "get"

    def stepping(self, ops: Sequence[Operation]) -> Callable[[Any, Operation], Any]:
        """See Model; the shortcuts of `KeyValue` assume that only the present value matters."""
        return self.step

    def requires(self, op: Operation) -> Any:
        return SEVERAL

    def leads_to(self, op: Operation) -> Any:
        return SEVERAL

    def states(self, ops: Sequence[Operation]) -> None:
        pass

    def shown(self, state: State) -> str:
        """The value, and how many writes each client has seen."""
        now, seen = state
        told = ", ".join(f"client {client} has seen {index}" for client, index in seen)
        value = super().shown(now.value)
        return f"{value} after {now.index} writes{told and f'; {told}'}"


def _with_seen(seen: Seen, client: int, moment: int) -> Seen:
    return tuple(sorted({**dict(seen), client: moment}.items()))
