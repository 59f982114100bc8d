"""The model for session reads: each client reads its own writes, and never goes back."""

import random

import pytest
from hypothesis import given

from raycons.verify import Operation, check
from raycons.verify.models import Sessions
from tests.verify.brute_force import is_linearizable
from tests.verify.histories import concurrent_history, op, random_histories

YES, NO = "linearizable", "not linearizable"


def in_turn(*steps: str) -> list[Operation]:
    """One operation after the other: `0x=1` is client 0's put, `1x:1` a get that gave 1."""
    ops = []
    for place, step in enumerate(steps):
        client, key, kind, value = int(step[0]), step[1], step[2], step[3:] or None
        name = "put" if kind == "=" else "get"
        written, out = (value, None) if name == "put" else (None, value)
        ops.append(op(client, name, 10 * place, 10 * place + 5, written, out=out, key=key))
    return ops


@pytest.mark.parametrize(
    ("steps", "answer"),
    [
        ("0x=1 0x=2 1x:1", YES),  # another client may read an old value,
        ("0x=1 0x=2 1x:1 1x:2 2x:1", YES),
        ("0x=1 0x=2 1x:2 1x:1", NO),  # but it does not go back,
        ("0x=1 0x=2 1x:", YES),
        ("0x=1 0x:", NO),  # and reads what it wrote
        ("0x=1 1x=2 0x:2 0x:1", NO),
        ("0x=1 1x=2 1x:1", NO),
        ("0x=1 0y=1 1y:1 1x:", YES),  # each key is checked by itself
        ("0x:1 1x=1", NO),  # nothing is read before it was written
        ("0x=1 0x=2 0x=1 1x:2 1x:1 1x:2", NO),
        ("0x=1 0x=2 0x=1 1x:1 1x:2 1x:1", YES),
    ],
)
def test_what_a_session_may_read(steps: str, answer: str) -> None:
    assert check(in_turn(*steps.split()), Sessions()).answer == answer


def test_a_failed_swap_has_seen_the_newest_value() -> None:
    ops = in_turn("0x=1", "0x=2")
    swap = op(1, "cas", 20, 25, "3", old="1", out=False)
    assert check([*ops, swap, op(1, "get", 30, 35, out="2")], Sessions()).answer == YES
    assert check([*ops, swap, op(1, "get", 30, 35, out="1")], Sessions()).answer == NO


@pytest.mark.slow
@given(random_histories())
def test_the_search_agrees_with_the_definition(ops: list[Operation]) -> None:
    assert (check(ops, Sessions()).answer == YES) == is_linearizable(ops, Sessions())


@pytest.mark.slow
@given(random_histories())
def test_what_is_linearizable_also_satisfies_every_session(ops: list[Operation]) -> None:
    if check(ops).answer == YES:
        assert check(ops, Sessions()).answer == YES


def lagging(seed: int, size: int) -> list[Operation]:
    """What a correct store answers whose members lag, each client reading from its own."""
    rng = random.Random(seed)
    ops = sorted(
        concurrent_history(seed, size, clients=6, keys=4, names="pg"), key=lambda one: one.call
    )
    writes = sorted((o for o in ops if o.op == "put"), key=lambda one: int(str(one.value)[1:]))
    places = {one.value: place for place, one in enumerate(writes, 1)}
    seen: dict[int, int] = {}
    answered = []
    for one in ops:
        least = seen.get(one.client, 0)
        if one.op == "put":
            seen[one.client] = max(least, places[one.value])
            answered.append(one)
            continue
        # Only writes that had returned are certain to be at some member.
        newest = max([least, *(places[w.value] for w in writes if (w.returned or 0) < one.call)])
        at = seen[one.client] = rng.randint(max(least, newest - 5), newest)
        held = [w.value for w in writes[:at] if w.key == one.key]
        answered.append(
            op(
                one.client,
                "get",
                one.call,
                one.returned,
                out=held[-1] if held else None,
                key=one.key,
            )
        )
    return answered


def test_a_long_history_of_lagging_members() -> None:
    ops = lagging(1, 1500)
    assert check(ops, Sessions(), timeout=30).answer == YES
    assert check(ops, timeout=30).answer == NO
