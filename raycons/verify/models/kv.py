"""The key-value store, one register for each key: put, get, cas, append, delete. Absent is None."""

import enum
from bisect import bisect_left
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

import msgspec

from raycons.verify.history import KEY_VALUE_OPERATIONS, Operation
from raycons.verify.models.contract import IMPOSSIBLE, SEVERAL, Model

_canonical = msgspec.json.Encoder(order="sorted").encode


class Unobserved(enum.Enum):
    """The type of `UNSEEN`."""

    UNSEEN = enum.auto()


# Any value that no operation asks about; see `simplified`.
UNSEEN: Final = Unobserved.UNSEEN


class KeyValue(Model):
    """The default model: that of raycons' own store."""

    operations = KEY_VALUE_OPERATIONS

    def initial(self) -> Any:
        """Absent."""
        return None

    def step(self, state: Any, op: Operation) -> Any:
        """`raycons.verify.history` describes what each operation returns."""
        match op.op:
            case "get":
                return state if op.out == state or op.unknown else IMPOSSIBLE
            case "put":
                return op.value
            case "cas":
                return _apply_cas(state, op)
            case "append":
                return _apply_append(state, op.value)
            case _:  # delete
                told = op.out is not None
                return IMPOSSIBLE if told and op.out != (state is not None) else None

    def only_reads(self, op: Operation) -> bool:
        """Whether it is a get, or failed."""
        return op.op == "get" or (op.out is False and op.op in ("cas", "delete"))

    def canonical(self, op: Operation) -> Operation:
        """Make its values hashable."""
        out = freeze(op.out) if op.op == "get" else op.out
        return msgspec.structs.replace(op, value=freeze(op.value), old=freeze(op.old), out=out)

    def simplified(self, ops: Sequence[Operation]) -> Sequence[Operation]:
        """Make values hashable, and replace all values that no operation observes by one.

        Operations observe a state only in `get` (with `out`) and in `cas` (with `old`). A value
        that equals none of these differs from all of them, and no operation can distinguish two
        such values. So the result of the search is the same if UNSEEN replaces all of them.

        With appends this is different: a string stays unseen after all appends only if no observed
        string contains it. This check takes time. So with appends it only covers the operations
        with an unknown outcome, which cost the search the most.
        """
        frozen = [self.canonical(op) for op in ops]
        asked = _observed_values(frozen)
        if any(op.op == "append" for op in frozen):
            return _without_unseen_parts(frozen, asked)
        return [
            op if op.value in asked else msgspec.structs.replace(op, value=UNSEEN) for op in frozen
        ]

    def stepping(self, ops: Sequence[Operation]) -> Callable[[Any, Operation], Any]:
        """With appends of text, every state that is no prefix of an observed text becomes UNSEEN.

        No operation can distinguish such a state from others, even after appends. So the search
        only considers the observed orders of appends, and not all possible ones.
        """
        ends = [op.value for op in ops if op.op == "append"]
        if not ends or not all(isinstance(end, str) or end is UNSEEN for end in ends):
            return self.step
        texts = sorted(text for text in _observed_values(ops) if isinstance(text, str))

        def step(state: Any, op: Operation) -> Any:
            after = self.step(state, op)
            if not isinstance(after, str):
                return after
            place = bisect_left(texts, after)
            begins = place < len(texts) and texts[place].startswith(after)
            return after if begins else UNSEEN

        return step

    def requires(self, op: Operation) -> Any:
        """The value that a get returned, or a swap found; absence if nothing was deleted."""
        if op.op == "get" and not op.unknown:
            return op.out
        if op.op == "cas" and op.out is not False:
            return op.old
        return None if op.op == "delete" and op.out is False else SEVERAL

    def leads_to(self, op: Operation) -> Any:
        """The value of a put or swap; absence after a delete."""
        if op.op in ("put", "cas") and op.out is not False:
            return op.value
        return None if op.op == "delete" else SEVERAL

    def states(self, ops: Sequence[Operation]) -> Collection[Any] | None:
        """All observed values, those that appends can extend to one, and one for all the others."""
        ends = {op.value for op in ops if op.op == "append"}
        found = _observed_values(ops)
        ahead = list(found)
        while ahead:
            value = ahead.pop()
            shorter = {_remove_suffix(value, end) for end in ends} - found
            found |= shorter
            ahead += shorter
        return {*found, UNSEEN}

    def shown(self, state: Any) -> str:
        """The value as JSON."""
        if state is None:
            return "absent"
        return "something else" if state is UNSEEN else _as_json(state)


def freeze(value: Any) -> Any:
    """A hashable JSON value; equal only for equal JSON, so true is not 1.

    >>> freeze([1, "a", None]), freeze(True) == freeze(1)
    ((b'1', 'a', None), False)
    """
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, list):
        return tuple(freeze(item) for item in value)
    return _canonical(value)


def _as_json(state: Any) -> str:
    if isinstance(state, bytes):  # frozen
        return state.decode()
    if isinstance(state, tuple):
        return f"[{','.join(map(_as_json, state))}]"
    return _canonical(state).decode()


def _observed_values(ops: Sequence[Operation]) -> set[Any]:
    asked = {op.out for op in ops if op.op == "get" and not op.unknown}
    return asked | {op.old for op in ops if op.op == "cas"} | {None}


def _apply_cas(state: Any, op: Operation) -> Any:
    if op.out is False:
        return state if state != op.old else IMPOSSIBLE
    # The answer is true or unknown. An unknown swap that found another value changed nothing, so
    # the search leaves it out.
    return op.value if state == op.old else IMPOSSIBLE


def _apply_append(state: Any, value: Any) -> Any:
    if state is UNSEEN or value is UNSEEN:
        return UNSEEN
    if state is None:
        return value if isinstance(value, str | list | tuple) else (value,)
    if isinstance(state, str) and isinstance(value, str):
        return state + value
    if isinstance(state, list | tuple):
        return (*state, *value) if isinstance(value, list | tuple) else (*state, value)
    return IMPOSSIBLE


def _remove_suffix(value: Any, end: Any) -> Any:
    """The value that became `value` when `end` was appended; `value` itself if there is none.

    >>> _remove_suffix("abc", "c"), _remove_suffix((b"1", b"2"), b"2"), _remove_suffix("abc", "b")
    ('ab', (b'1',), 'abc')
    """
    if isinstance(value, str) and isinstance(end, str):
        return value.removesuffix(end)
    last = end if isinstance(end, tuple) else (end,)
    if isinstance(value, tuple) and last and value[-len(last) :] == last:
        return value[: -len(last)]
    return value


def _without_unseen_parts(ops: list[Operation], asked: set[Any]) -> list[Operation]:
    texts = [text for text in asked if text is not None]
    written = [op.value for op in ops if op.value is not None]
    if not all(isinstance(text, str) for text in [*texts, *written]):
        return ops  # appending to a number is impossible, but to UNSEEN it is not
    longest = _not_prefixes(texts)
    return [
        msgspec.structs.replace(op, value=UNSEEN)
        if op.unknown and op.value and not any(op.value in text for text in longest)
        else op
        for op in ops
    ]


def _not_prefixes(texts: Sequence[str]) -> list[str]:
    """The strings that are not a prefix of another one.

    >>> _not_prefixes(["ab", "a", "abc", "b"])
    ['abc', 'b']
    """
    ordered = sorted(texts)
    return [
        text
        for text, following in zip(ordered, [*ordered[1:], ""], strict=False)
        if not following.startswith(text)
    ]
