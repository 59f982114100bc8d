"""For every model, the account of a planted fault is short, true, and names the fault."""

import itertools
import random
from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from msgspec.structs import replace

from raycons.lab.experiments.calls import Call
from raycons.lab.experiments.verdict import judge
from raycons.verify import IMPOSSIBLE, Model, Operation, Violation, check, checker
from raycons.verify import violation as violations
from raycons.verify.explanation import explain
from raycons.verify.models import BUILT_IN
from tests.verify.brute_force import precedes
from tests.verify.histories import concurrent_history, op, random_histories


class GrowingSet(Model):
    """A user's model, with only the required methods and a state that is not hashable."""

    operations = ("add", "list")

    def initial(self) -> set[str]:
        return set()

    def step(self, state: set[str], op: Operation) -> Any:
        if op.op == "add":
            return state | {op.value}
        return state if op.unknown or op.out == sorted(state) else IMPOSSIBLE


MODELS = {**BUILT_IN, "appends": BUILT_IN["kv"], "own": GrowingSet}


def requests(name: str, n: int, state: Any, holder: int) -> list[tuple[str, Any, list[Any]]]:
    """The choices for operation `n`: a name, a value, and answers that include the right one."""
    if name in ("kv", "appends", "session"):
        value = state[0].value if name == "session" else state
        return [("append" if name == "appends" else "put", f"{n},", [None]), ("get", None, [value])]
    if name == "queue":
        return [("enqueue", n, [None]), ("dequeue", None, [*state[:1], None])]
    if name == "counter":  # no sum of other amounts equals this one
        return [("add", 3**n, [None]), ("get", None, [state])]
    if name == "own":
        return [("add", f"{n}", [None]), ("list", None, [sorted(state)])]
    answers = [True if name == "lock" else n + 1, False]
    takes = [(it, holder, answers) for it in sorted(MODELS[name].operations) if it != "release"]
    return [*takes, ("release", holder, [True, False])]


def faulty_history(
    name: str, fault: str, seed: int, size: int, overlap: int
) -> tuple[list[Operation], Operation | None]:
    """The history of a store with one fault in its second half, and the write that it affects.

    The write is "lost", takes effect "twice", or is missed by one later operation ("stale").
    """
    rng, model = random.Random(seed), MODELS[name]()
    state, ops, victim = model.initial(), [], None
    stale, since = [], []  # the state before a write that will be missed, and those after it
    for n in range(size):
        is_stale = bool(stale) and rng.random() < 0.4
        seen = stale[0] if is_stale else state
        kind, value, answers = rng.choice(requests(name, n, seen, rng.randrange(3)))
        call, end = 10 * n - rng.randint(0, overlap), 10 * n + 1 + rng.randint(0, overlap)
        tried = (op(n % 4, kind, call, end, value, old=2, out=out) for out in answers)
        one = next(it for it in tried if model.step(seen, it) is not IMPOSSIBLE)
        after = model.step(seen, one)
        if is_stale:
            # A response that was correct again in the meantime can't be traced to that write.
            if all(model.step(it, one) is IMPOSSIBLE for it in since):
                ops.append(one)
                stale.clear()
            continue
        if victim is None and n > size // 2 and after != state and kind != "get":
            victim = one
            stale = [state] * (fault == "stale")
            twice = model.step(after, one) if fault == "twice" else after
            after = state if fault == "lost" else after if twice is IMPOSSIBLE else twice
        state = after
        since += [state] * len(stale)
        ops.append(one)
    return ops, victim


def can_hold(shown: Violation, ops: list[Operation], model: Model) -> bool:
    """Whether one order of the whole history, up to the impossible response, has the named states.

    This shares no code with the checker's search.
    """
    end = shown.impossible.returned
    ops = [it for it in ops if it.call <= end and it is not shown.impossible]
    steps = {id(step.op): step.state for step in shown.explained}
    first = shown.explained[0].op if shown.explained else None
    seen = set()

    def continues(state: Any, left: tuple[Operation, ...]) -> bool:
        if (key := (model.shown(state), *map(id, left))) in seen:
            return False
        seen.add(key)
        if all((it.unknown or it.returned >= end) and id(it) not in steps for it in left):
            if shown.dead_ends[0].reason.endswith(f"the state is {model.shown(state)}"):
                return True
        for one in left[:8]:
            after = model.step(state, one)
            if after is IMPOSSIBLE or any(precedes(it, one) for it in left[:8]):
                continue
            if one is first and model.shown(state) != shown.start:
                continue
            if steps.get(id(one), model.shown(after)) == model.shown(after) and continues(
                after, tuple(it for it in left if it is not one)
            ):
                return True
        return False

    return continues(model.initial(), tuple(ops))


def planted(name: str, overlap: int) -> Iterator[tuple[list[Operation], Operation, Violation]]:
    for fault, seed in itertools.product(("lost", "twice", "stale"), range(15)):
        ops, victim = faulty_history(name, fault, seed, 70, overlap)
        if (shown := check(ops, MODELS[name]()).violation) is not None:
            assert victim is not None
            yield ops, victim, shown


@pytest.mark.slow
@pytest.mark.parametrize("overlap", [0, 9])
@pytest.mark.parametrize("name", MODELS)
def test_the_account_of_a_planted_fault_is_short_and_true_and_shows_it(
    name: str, overlap: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(violations, "MAX_VALUE_CHARACTERS", 10_000)  # to compare whole states
    cases = list(planted(name, overlap))
    assert len(cases) >= 4
    for ops, victim, shown in cases:
        text = "\n".join(explain(shown))
        assert len(shown.operations) <= 12, text
        assert can_hold(shown, ops, MODELS[name]()), text
        # Values are unique, except that a holder's overlapping requests may stand for each other.
        assert (victim.op, victim.value) in [(it.op, it.value) for it in shown.operations], text


@pytest.mark.slow
@settings(max_examples=150)
@given(random_histories(most=7))
def test_each_state_could_have_held_with_unknown_outcomes_too(ops: list[Operation]) -> None:
    shown = check(ops).violation
    assert shown is None or can_hold(shown, ops, BUILT_IN["kv"]()), explain(shown)


@pytest.mark.slow
def test_the_operations_shown_for_a_stale_read_prove_it_among_concurrent_writes() -> None:
    proofs = []
    for seed in range(30):
        ops = concurrent_history(seed, 120, 5, 1, unknown=0.03, names="pg")
        reads = [n for n, it in enumerate(ops) if it.op == "get" and it.out is not None]
        ops[reads[-5]] = replace(ops[reads[-5]], out=ops[reads[-7 - seed % 9]].out)
        if (shown := check(ops).violation) is not None:
            written = {it.value for it in shown.operations}
            proofs.append(shown.impossible.out in written and not check(shown.operations))
    assert len(proofs) > 20
    assert all(proofs)


def test_an_experiment_names_no_state_that_it_has_not_checked() -> None:
    calls = [Call(0, n, "put", "x", f"v{n}", end_s=n + 0.5) for n in range(9)]
    text = judge([*calls, Call(1, 10, "get", "x", end_s=11, answer="v5")], [], 10).explanation
    assert "no order of its 10 operations" in text
    assert 'put "v5"' in text
    assert "absent" not in text


def in_turn(*steps: tuple[str, Any, Any]) -> list[Operation]:
    return [op(n % 3, it[0], 2 * n, 2 * n + 1, it[1], out=it[2]) for n, it in enumerate(steps)]


def findings(ops: list[Operation], model: Model | None = None) -> list[str]:
    shown = check(ops, model).violation
    assert shown is not None
    assert len(explain(shown)) < 22
    return [it.text for it in shown.findings]


def test_a_repeated_append_is_named() -> None:
    ops = in_turn(("append", "a", None), ("append", "b", None), ("get", None, "abb"))
    assert findings(ops) == [
        'It would be possible if client 1\'s `append "b"` had taken effect twice.'
    ]


def test_the_other_holder_of_a_lock_is_named_however_long_ago_it_acquired() -> None:
    turns = [(name, n % 5, True) for n in range(150) for name in ("acquire", "release")]
    refused = [("acquire", 3, False)] * 200
    ops = in_turn(*turns, ("acquire", 0, True), *refused, ("acquire", 1, True))
    assert findings(ops, MODELS["lock"]()) == [
        "It was possible until client 0's `acquire 0: true` took effect."
    ]


def test_an_item_that_was_lost_deep_in_a_queue_is_named() -> None:
    added = [("enqueue", n, None) for n in range(200)]
    taken = [("dequeue", None, n) for n in range(100) if n != 60]
    assert findings(in_turn(*added, *taken), MODELS["queue"]()) == [
        "It would be possible if client 0's `enqueue 60` had been lost."
    ]


def test_a_write_that_was_read_and_then_lost_is_named() -> None:
    ops = in_turn(("append", "a", None), ("get", None, "a"), *[("append", "b", None)] * 3)
    assert findings([*ops, op(0, "get", 20, 21, out="bbb")]) == [
        'It would be possible if client 0\'s `append "a"` had been lost.'
    ]


def test_the_read_that_fixed_the_order_of_concurrent_writes_is_named() -> None:
    ops = [op(0, "put", 0, 30, "1"), op(1, "put", 0, 9, "2"), op(2, "get", 10, 11, out="1")]
    assert findings([*ops, op(3, "get", 12, 13, out="2")])[-1] == (
        'It was called after client 2\'s `get: "1"` had returned.'
    )


def test_a_model_may_fail_in_a_state_that_never_occurred() -> None:
    class Stack(Model):
        operations = ("push", "pop")

        def initial(self) -> tuple[int, ...]:
            return ()

        def step(self, state: tuple[int, ...], op: Operation) -> Any:
            if op.op == "push":
                return (*state, op.value)
            return state[:-1] if state[-1] == op.out else IMPOSSIBLE

    assert findings(in_turn(("push", 1, None), ("pop", None, 2)), Stack()) == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_search_that_is_cut_short_blames_the_wrong_response_only(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checker, "MAX_STEPS_WITHOUT_PROGRESS", 1)
    ops = concurrent_history(seed, 100, 6, 1, names="pg")
    place = max(n for n, it in enumerate(ops[:80]) if it.op == "get")
    ops[place] = replace(ops[place], out="never written")
    shown = check(ops).violation
    assert shown is not None
    assert shown.impossible is ops[place]
