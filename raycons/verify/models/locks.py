"""Models of a lock with fencing tokens, a read-write lock and a semaphore."""

from typing import Any, NamedTuple

from raycons.verify.history import Operation
from raycons.verify.models.contract import IMPOSSIBLE, Model, as_text


class State(NamedTuple):
    """The current holders, and the highest token so far."""

    readers: frozenset[Any] = frozenset()  # of a semaphore: all holders
    writer: Any = None  # of a lock: its holder
    token: int = 0


class _LockModel(Model):
    """`value` is the holder's name, and `out` is false for a failed operation."""

    def initial(self) -> State:
        """Free."""
        return State()

    def objection(self, op: Operation) -> str:
        """Check that there is a holder, and that the answer is a token or a boolean."""
        if op.value is None or not isinstance(op.value, int | str):
            return f"the {op.op} has no 'value' that names the holder, such as the client's number"
        if op.op == "release" and not isinstance(op.out, bool | None):
            return f"the release returned {op.out!r}: expected true, false or null"
        if op.out is not None and not isinstance(op.out, int):
            return f"the {op.op} returned {op.out!r}: expected a token, true, false or null"
        return ""

    def step(self, state: State, op: Operation) -> Any:
        after = self.after(state, op)
        if op.out is False:
            return state if after is None else IMPOSSIBLE
        if after is None:
            return IMPOSSIBLE
        if op.op == "release" or op.out is None or op.out is True:
            return after
        return after._replace(token=op.out) if op.out > state.token else IMPOSSIBLE

    def after(self, state: State, op: Operation) -> State | None:
        """The state if `op` succeeds; None if it cannot."""
        raise NotImplementedError

    def only_reads(self, op: Operation) -> bool:
        """Whether the operation failed, and therefore changed nothing."""
        return op.out is False

    def shown(self, state: State) -> str:
        """The holders, and the highest token if there is one."""
        text = f"shared by {', '.join(sorted(map(as_text, state.readers)))}"
        if not state.readers:
            text = "free" if state.writer is None else f"held by {as_text(state.writer)}"
        return f"{text}, after token {state.token}" if state.token else text


class FencedLock(_LockModel):
    """A lock with `acquire`, whose answers are increasing tokens, and `release`."""

    operations = frozenset({"acquire", "release"})

    def after(self, state: State, op: Operation) -> State | None:
        """One holder at a time."""
        if op.op == "acquire":
            return state._replace(writer=op.value) if state.writer is None else None
        return state._replace(writer=None) if state.writer == op.value else None


class ReadWriteLock(_LockModel):
    """A lock with `read` for many holders, `write` for a single one, and `release`."""

    operations = frozenset({"read", "write", "release"})

    def after(self, state: State, op: Operation) -> State | None:
        """Many readers or one writer."""
        if op.op == "read":
            free = state.writer is None and op.value not in state.readers
            return state._replace(readers=state.readers | {op.value}) if free else None
        if op.op == "write":
            free = state.writer is None and not state.readers
            return state._replace(writer=op.value) if free else None
        if state.writer == op.value:
            return state._replace(writer=None)
        held = op.value in state.readers
        return state._replace(readers=state.readers - {op.value}) if held else None


class Semaphore(_LockModel):
    """A semaphore with `acquire`, whose `old` is the capacity, and `release`."""

    operations = frozenset({"acquire", "release"})

    def objection(self, op: Operation) -> str:
        """Also check the capacity of an `acquire`."""
        if op.op == "acquire" and (type(op.old) is not int or op.old < 1):
            return f"the acquire has {op.old!r} as 'old': expected the capacity, at least 1"
        return super().objection(op)

    def after(self, state: State, op: Operation) -> State | None:
        """At most as many holders as its capacity."""
        if op.op == "acquire":
            free = len(state.readers) < op.old and op.value not in state.readers
            return state._replace(readers=state.readers | {op.value}) if free else None
        held = op.value in state.readers
        return state._replace(readers=state.readers - {op.value}) if held else None
