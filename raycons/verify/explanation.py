"""Explains a violation on a terminal: the operations over time, and why no order explains them."""

from collections.abc import Iterator
from itertools import zip_longest

from raycons.util.formatting import counted
from raycons.verify.history import Operation
from raycons.verify.violation import Violation

BAR = 32  # characters from the first call to the last return
NS_PER_MS = 1e6
ORDER_TITLE = "From an order that explains all earlier responses"


def explain(violation: Violation) -> list[str]:
    r"""The lines to print.

    >>> from raycons.verify import Operation, check
    >>> put = Operation(0, "put", "x", 0, 1_000_000, "1")
    >>> get = Operation(1, "get", "x", 2_000_000, 4_000_000)
    >>> print("\n".join(explain(check([put, get]).violation)))
    x: no order of its 2 operations explains client 1's `get: absent`
    <BLANKLINE>
      client  operation    from ms  to ms
           0  put "1"        0.000  1.000  |=========|
           1  get: absent    2.000  4.000                      |==========|  <- impossible
    <BLANKLINE>
    From an order that explains all earlier responses:
      before          absent
      0: put "1"      then "1"
      1: get: absent  not possible where the state is "1"
    It was possible until client 0's `put "1"` took effect.
    """
    rows = list(steps(violation))
    wide = max(len(what) for what, _ in rows)
    return [
        headline(violation),
        "",
        *timeline(violation),
        "",
        f"{ORDER_TITLE}:",
        *(f"  {what:<{wide}}  {state}" for what, state in rows),
        *(finding.text for finding in violation.findings),
    ]


def headline(violation: Violation) -> str:
    """The violation in one line."""
    op = violation.impossible
    count = counted(violation.of, "operation")
    return (
        f"{violation.key}: no order of its {count} explains client {op.client}'s"
        f" `{violation.told(op)}`"
    )


def steps(violation: Violation) -> Iterator[tuple[str, str]]:
    """The rows of the order: what happened, and the state after it."""
    yield "before", violation.start
    for step, omitted in zip_longest(violation.explained, (0, *violation.omitted[1:])):
        if omitted:
            yield "...", counted(omitted, "more change")
        if step:
            yield f"{step.op.client}: {violation.told(step.op)}", f"then {step.state}"
    for dead in violation.dead_ends:
        yield f"{dead.op.client}: {violation.told(dead.op)}", dead.reason


def times(violation: Violation, op: Operation) -> tuple[str, str]:
    """Its call and its return, in milliseconds since the first call that is shown."""
    begin = violation.operations[0].call
    until = "?" if op.returned is None else f"{(op.returned - begin) / NS_PER_MS:.3f}"
    return f"{(op.call - begin) / NS_PER_MS:.3f}", until


def extent(violation: Violation, op: Operation) -> tuple[float, float]:
    """Where its bar begins and ends, from 0 to 1.

    Calls and returns are evenly spaced. Only their order matters, and to scale, operations that
    follow each other closely would seem to overlap.
    """
    ops = violation.operations
    moments = sorted({it.call for it in ops} | {it.returned for it in ops if not it.unknown})  # type: ignore[type-var]
    last = max(len(moments) - 1 + any(it.unknown for it in ops), 1)
    return moments.index(op.call) / last, 1 if op.unknown else moments.index(op.returned) / last


def timeline(violation: Violation) -> Iterator[str]:
    """A table of the operations, with a bar for each."""
    ops = violation.operations
    rows = [("client", "operation", "from ms", "to ms")]
    rows += [(str(op.client), violation.told(op), *times(violation, op)) for op in ops]
    wide = [max(len(row[column]) for row in rows) for column in range(4)]
    for op, (client, what, since, until) in zip((None, *ops), rows, strict=True):
        line = f"  {client:>{wide[0]}}  {what:<{wide[1]}}  {since:>{wide[2]}}  {until:>{wide[3]}}"
        if op is not None:
            first, last = (int(share * (BAR - 1)) for share in extent(violation, op))
            close = ">" if op.unknown else "|"
            bar = " " * first + "|" + ("=" * (last - first - 1) + close if last > first else "")
            line += f"  {bar:<{BAR}}" + "  <- impossible" * (op is violation.impossible)
        yield line.rstrip()
