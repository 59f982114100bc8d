"""Small models: a queue, a lock, a counter."""

from typing import Any

from raycons.verify.history import Operation
from raycons.verify.models.contract import IMPOSSIBLE, Model, as_text


class Queue(Model):
    """First in, first out: `enqueue` takes `value`; `dequeue` returns the oldest, null if empty."""

    operations = frozenset({"enqueue", "dequeue"})

    def objection(self, op: Operation) -> str:
        """Null cannot be in a queue: an empty queue returns it."""
        lacks = op.op == "enqueue" and op.value is None
        return "an enqueue without 'value'" if lacks else ""

    def initial(self) -> tuple[Any, ...]:
        """Empty."""
        return ()

    def step(self, state: tuple[Any, ...], op: Operation) -> Any:
        if op.op == "enqueue":
            return (*state, op.value)
        if op.unknown:
            return state[1:]
        head = state[0] if state else None
        return state[1:] if head == op.out else IMPOSSIBLE

    def only_reads(self, op: Operation) -> bool:
        """A dequeue that found nothing."""
        return op.op == "dequeue" and op.out is None and not op.unknown


class Lock(Model):
    """`value` names the owner for `acquire` and `release`; `out` is whether they succeeded (null:
    yes).

    An `acquire` by the owner fails, as does a `release` by anyone else. The owner is not taken from
    `client`: a client may release what another one acquired for the same owner.
    """

    operations = frozenset({"acquire", "release"})

    def objection(self, op: Operation) -> str:
        """Each operation needs an owner, and a yes or no."""
        if op.value is None:
            return f"the {op.op} has no 'value', which names the owner, such as the client's number"
        if not isinstance(op.out, bool | None):
            return f"the {op.op} returned {op.out!r}: expected true, false or null"
        return ""

    def initial(self) -> Any:
        """Free."""
        return None

    def step(self, state: Any, op: Operation) -> Any:
        acquiring = op.op == "acquire"
        if (state is None) if acquiring else (state is not None and state == op.value):
            return IMPOSSIBLE if op.out is False else (op.value if acquiring else None)
        return state if op.out is False else IMPOSSIBLE

    def only_reads(self, op: Operation) -> bool:
        """Whether the operation failed, and therefore changed nothing."""
        return op.out is False

    def shown(self, state: Any) -> str:
        """Its owner."""
        return "free" if state is None else f"held by {as_text(state)}"


class Counter(Model):
    """A counter with `add`, whose answer may be the new sum, and `get`."""

    operations = frozenset({"add", "get"})

    def objection(self, op: Operation) -> str:
        """Check that an `add` has a number, and a `get` returns one."""
        if op.op == "add" and not isinstance(op.value, int | float):
            return f"the add has {op.value!r} as 'value': expected a number"
        needs_answer = op.op == "get" and not op.unknown
        if not isinstance(op.out, int | float) and (needs_answer or op.out is not None):
            return f"the {op.op} returned {op.out!r}: expected a number"
        return ""

    def initial(self) -> int:
        """Zero."""
        return 0

    def step(self, state: int, op: Operation) -> Any:
        after = state + op.value if op.op == "add" else state
        needs_answer = op.op == "get" and not op.unknown
        return after if op.out == after or (op.out is None and not needs_answer) else IMPOSSIBLE

    def only_reads(self, op: Operation) -> bool:
        """A get."""
        return op.op == "get"
