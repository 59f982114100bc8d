"""Describes a response that no order of operations explains."""

from bisect import bisect_left
from collections.abc import Collection, Sequence
from dataclasses import dataclass, fields
from itertools import pairwise, zip_longest
from os.path import commonprefix
from typing import Any

from raycons.verify.causes import Causes
from raycons.verify.history import Operation
from raycons.verify.models.contract import IMPOSSIBLE, Model, as_text
from raycons.verify.search import LinearizationSearch

MAX_VALUE_CHARACTERS = 48  # longer values are abbreviated
KEPT = 12  # the characters that remain of such a value on each side of a difference


@dataclass(frozen=True, slots=True)
class Step:
    """An operation of the order that was found, and the state after it."""

    op: Operation
    state: str


@dataclass(frozen=True, slots=True)
class Dead:
    """An operation that would have to be next, and the reason why it cannot."""

    op: Operation
    reason: str


@dataclass(frozen=True, slots=True)
class Finding:
    """An operation that the impossible one conflicts with, and a sentence that says how."""

    op: Operation
    text: str


@dataclass(frozen=True, slots=True)
class Violation:
    """The first impossible response in one object's history, and the operations that led to it.

    The steps are an excerpt from an order that explains all earlier responses of the whole history.
    """

    key: str  # the key of its operations, or several
    operations: tuple[Operation, ...]  # in the order of their calls
    loose: frozenset[int]  # the indexes of those that may have taken effect later, or never
    impossible: Operation  # it returned, but cannot have taken effect by then
    start: str  # the state before the first step
    is_cut: bool  # whether earlier operations led to that state
    explained: tuple[Step, ...]
    dead_ends: tuple[Dead, ...]  # the impossible operation
    of: int  # the number of operations on the object in the whole history
    omitted: tuple[int, ...] = ()  # before each step, the number of changes that are not shown
    findings: tuple[Finding, ...] = ()
    labels: tuple[str, ...] = ()  # of `operations`

    def told(self, op: Operation) -> str:
        """Describe an operation and its response, including the key if there are several."""
        labels = zip(self.operations, self.labels, strict=False)
        return next((text for it, text in labels if it is op), None) or label(op, self.operations)

    def __setstate__(self, state: list[Any]) -> None:
        # Pickles up to 0.10.0 lack the last fields.
        for field, value in zip_longest(fields(self), state, fillvalue=()):
            object.__setattr__(self, field.name, value)  # type: ignore[union-attr]


def printable(key: str) -> str:
    """A key with escapes for characters that a terminal or a picture cannot show."""
    return repr(key)[1:-1]


def label(op: Operation, among: Collection[Operation], states: Collection[str] = ()) -> str:
    """An operation and its answer, as in `cas "1" -> "2": true`."""
    texts = {*states, *_values(among)}
    old, value, out = (abbreviate(text, texts) for text in _values([op]))
    text = f"{printable(op.key)} {op.op}" if any(it.key != op.key for it in among) else op.op
    if op.op == "cas":
        text += f" {old} -> {value}"
    elif op.value is not None:
        text += f" {value}"
    if op.unknown:
        return f"{text}: unknown"
    return f"{text}: {out}" if op.out is not None or op.op in ("get", "dequeue") else text


def _values(ops: Collection[Operation]) -> list[str]:
    return [
        "absent" if value is None else as_text(value)
        for op in ops
        for value in (op.old, op.value, op.out)
    ]


def abbreviate(text: str, others: Collection[str]) -> str:
    """A long text's ends, and the places where it first differs from each of the `others`.

    >>> abbreviate("a" * 50 + "1" + "z" * 40, ["a" * 50 + "2" + "z" * 40])
    'aaaaaaaaaaaaaaaaaaaaaaaa...aaaaaaaaaaaa1zzzzzzzzzzz...zzzzzzzzzzzz'
    """
    if len(text) <= MAX_VALUE_CHARACTERS:
        return text
    places = {len(commonprefix([text, other])) for other in others}  # noqa: RUF071 (not paths)
    short, end = "", 0
    for place in sorted({KEPT, len(text), *places}):
        begin = place - KEPT if place - KEPT > end + len("...") else end
        short += ("..." if begin > end else "") + text[begin : place + KEPT]
        end = place + KEPT
    return short


def violation(ops: Sequence[Operation], model: Model, search: LinearizationSearch) -> Violation:
    """Describe the response that `search` through the `ops` of one object cannot explain."""
    order, stuck = search.longest_order(), search.order.by_return[search.position]
    # Simplified operations are the last resort, because they may have lost their values.
    for version in [model.canonical(op) for op in ops], search.ops:
        states = [model.initial()]
        for place in order:
            if states[-1] is not IMPOSSIBLE:
                states.append(model.step(states[-1], version[place]))
        if states[-1] is not IMPOSSIBLE:
            break
    causes = Causes(model, [version[place] for place in order], states, version[stuck])
    shown = sorted(causes.shown)
    part = sorted((ops[stuck], *(ops[order[at]] for at in shown)), key=lambda op: op.call)
    first = shown[0] if shown else 0
    named = [model.shown(states[at]) for at in (first, *(at + 1 for at in shown), -1)]
    texts = {*named, *_values(part)}
    start, *after, final = (abbreviate(text, texts) for text in named)
    omitted = tuple(
        bisect_left(causes.changes, at) - bisect_left(causes.changes, before + 1)
        for before, at in pairwise([-1, *shown])
    )
    reason = f"not possible where the state is {final}"
    if model.step(states[-1], version[stuck]) is not IMPOSSIBLE:  # the search was cut short
        reason = "possible, but no order continues from there"
    findings = [(ops[order[at]], text) for at, text in causes.findings.items()]
    return Violation(
        key=", ".join(sorted({printable(op.key) for op in part})),
        operations=tuple(part),
        loose=frozenset(place for place, op in enumerate(part) if op.unknown),
        impossible=ops[stuck],
        start=start,
        is_cut=any(omitted[:1]),
        explained=tuple(Step(ops[order[at]], it) for at, it in zip(shown, after, strict=True)),
        dead_ends=(Dead(ops[stuck], reason),),
        of=len(ops),
        omitted=omitted,
        findings=tuple(
            Finding(op, text.format(f"client {op.client}'s `{label(op, part, named)}`"))
            for op, text in findings
        ),
        labels=tuple(label(op, part, named) for op in part),
    )
