"""Describes a part of a history that no order of operations explains."""

from dataclasses import dataclass
from typing import Any

import msgspec

from raycons.verify.history import Operation
from raycons.verify.models.contract import IMPOSSIBLE, Model
from raycons.verify.search import LinearizationSearch, SearchResult
from raycons.verify.window import Window, WindowSearch

MAX_VALUE_CHARACTERS = 48  # the shown part of a value, in characters


@dataclass(frozen=True, slots=True)
class Step:
    """An operation of the longest explanation, and the state after it."""

    op: Operation
    state: str


@dataclass(frozen=True, slots=True)
class Dead:
    """An operation that would have to be next, and the reason why it cannot."""

    op: Operation
    reason: str


@dataclass(frozen=True, slots=True)
class Violation:
    """The smallest non-linearizable part that was found in one object's history."""

    key: str  # the key of its operations, or several
    operations: tuple[Operation, ...]  # in the order of their calls
    loose: frozenset[int]  # operations that may also have happened before all others, or never
    impossible: Operation  # it returned, but cannot have taken effect by then
    # The state before them. If earlier operations were cut off, it is the one that explains the
    # most.
    start: str
    # Whether earlier operations were cut off. If so, the rest is impossible from every state.
    is_cut: bool
    explained: tuple[Step, ...]  # a longest order that agrees with the model
    dead_ends: tuple[Dead, ...]  # the operations that could come next in real time
    of: int  # the number of operations on the object in the whole history

    def told(self, op: Operation) -> str:
        """Describe an operation and its response, including the key if there are several."""
        several = len({one.key for one in self.operations}) > 1
        return f"{printable(op.key)} {describe(op)}" if several else describe(op)


def printable(key: str) -> str:
    """A key with escapes for characters that a terminal or a picture cannot show."""
    return repr(key)[1:-1]


def describe(op: Operation) -> str:
    """An operation and its answer, as in `cas "1" -> "2": true`."""
    text = op.op
    if op.op == "cas":
        text += f" {format_value(op.old)} -> {format_value(op.value)}"
    elif op.value is not None:
        text += f" {format_value(op.value)}"
    if op.unknown:
        return f"{text}: unknown"
    if op.out is not None or op.op in ("get", "dequeue"):
        text += f": {format_value(op.out)}"
    return text


def format_value(value: Any) -> str:
    """A value as JSON; null is "absent", and long values are shortened in the middle."""
    return "absent" if value is None else _shorten(msgspec.json.encode(value).decode())


def _shorten(text: str) -> str:
    return (
        text
        if len(text) <= MAX_VALUE_CHARACTERS
        else f"{text[: MAX_VALUE_CHARACTERS // 2]}...{text[-MAX_VALUE_CHARACTERS // 4 :]}"
    )


def violation(window: Window, model: Model, of: int) -> Violation:
    """Describe a window that no order explains.

    Args:
        window: the operations.
        model: the specification.
        of: the number of operations on the same object.
    """
    order = sorted(range(len(window.ops)), key=lambda place: window.ops[place].call)
    loose = frozenset(new for new, place in enumerate(order) if place in window.loose)
    ops = tuple(window.ops[place] for place in order)
    # A loosened operation keeps its position in the picture, unless it was before the cut.
    told = Window(ops, loose if window.is_cut else frozenset(), window.is_cut)
    stuck = WindowSearch(model, lambda: False).best_failed_start(told, None)
    assert stuck is not None, "a window that has an explanation"
    start, search, found = stuck
    explained, simple_state, state = _replay(told, model, start, search, found)
    return Violation(
        key=", ".join(sorted({printable(op.key) for op in ops})),
        operations=ops,
        loose=told.loose,
        impossible=ops[search.order.by_return[found.position]],
        start=_shorten(model.shown(start)),
        is_cut=window.is_cut,
        explained=explained,
        dead_ends=tuple(
            Dead(ops[place], _reason(model, simple_state, search.ops[place], state))
            for place in search.possible_next(found)
        ),
        of=of,
    )


def _replay(
    window: Window, model: Model, start: Any, search: LinearizationSearch, found: SearchResult
) -> tuple[tuple[Step, ...], Any, Any]:
    """The steps of an explanation, with the state after each, as searched and as written."""
    simple = state = start
    steps: list[Step] = []
    for place in found.linearized:
        simple = model.step(simple, search.ops[place])
        state = model.step(state, window.ops[place])
        # The start state is the simplified one of the search, so a read of it may look different.
        state = simple if state is IMPOSSIBLE else state
        steps.append(Step(window.ops[place], _shorten(model.shown(state))))
    return tuple(steps), simple, state


def _reason(model: Model, simple_state: Any, simple: Operation, state: Any) -> str:
    if model.step(simple_state, simple) is IMPOSSIBLE:
        return f"not possible where the state is {_shorten(model.shown(state))}"
    return "possible, but no order continues from there"
