"""What a resolver does with what it finds."""

import pytest

from raycons.consensus.commitment.coordinator import Outcome
from raycons.consensus.commitment.names import Name
from raycons.consensus.commitment.recovery import (
    KEEP_S,
    Close,
    FinishPrepared,
    Mark,
    Prepared,
    Settle,
    Step,
    Survey,
    forgettable,
)

COMMIT, ABORT = Outcome.COMMIT, Outcome.ABORT
OURS, OTHERS = "6f0c", "7a1b"
ID = "0193ee05b480-5e1f9c0a"  # of coordinator 5e1f9c0a
NAME = str(Name(OURS, ID, "stock"))
FINISH = {outcome: FinishPrepared("db", NAME, outcome) for outcome in Outcome}


def survey(
    *prepared: Prepared, open: bool = False, decision: Outcome | None = None, lives: bool = False
) -> Survey:
    """A survey of one database that answers."""
    made = Survey(OURS, ["db"], {ID: ["db"]} if open else {})
    made.listed("db", prepared)
    made.decided({} if decision is None else {ID: decision}, {"5e1f9c0a"} if lives else set())
    return made


@pytest.mark.parametrize(
    ("decision", "lives", "age_s", "steps"),
    [
        (None, True, 0.1, []),
        (None, True, 100.0, []),  # a large prepare elsewhere, perhaps
        (None, True, 1000.0, [Settle(ID)]),  # rolled back, and back on a standby
        (None, False, 0.1, [Settle(ID)]),
        (None, False, KEEP_S, []),  # its decision may have been forgotten
        (COMMIT, True, 0.1, []),  # the coordinator does it
        (COMMIT, True, 2.0, [FINISH[COMMIT]]),
        (COMMIT, False, 0.1, [FINISH[COMMIT]]),
        (COMMIT, False, KEEP_S, [FINISH[COMMIT]]),
        (ABORT, False, 0.1, [FINISH[ABORT]]),  # prepared after the abort, perhaps
        (ABORT, True, 2.0, [FINISH[ABORT]]),
    ],
)
def test_what_becomes_of_a_prepared_transaction(
    decision: Outcome | None, lives: bool, age_s: float, steps: list[Step]
) -> None:
    found = survey(Prepared(NAME, age_s), decision=decision, lives=lives)
    assert found.undecided() == [ID]
    assert found.steps() == steps


@pytest.mark.parametrize("outcome", [COMMIT, ABORT])
def test_the_decision_that_came_first_is_carried_out(outcome: Outcome) -> None:
    assert survey(Prepared(NAME, 3.0)).settled(ID, outcome) == [FINISH[outcome]]


@pytest.mark.parametrize(
    "name", [str(Name(OTHERS, ID, "stock")), "raycons", f"raycons:{OURS}:{ID}", f"{NAME}:x", "mine"]
)
def test_names_of_others_are_left_alone(name: str) -> None:
    found = survey(Prepared(name, 100.0))
    assert not found.undecided()
    assert not found.steps()
    assert not found.transactions()


def test_a_committed_transaction_that_no_database_holds_has_ended() -> None:
    assert survey(open=True).steps() == [Close((ID,))]
    assert survey(Prepared(NAME, 2.0), open=True).steps() == [FINISH[COMMIT]]


def test_a_committed_transaction_waits_for_a_database_that_is_away() -> None:
    found = Survey(OURS, ["db", "away"], {ID: ["db", "away"]})
    found.listed("db", [])
    found.decided({}, ())
    assert found.steps() == []
    (waits,) = found.transactions()
    assert (waits.outcome, waits.waits_for) == (COMMIT, ("away",))


def test_an_aborted_transaction_waits_for_a_database_that_is_away() -> None:
    found = Survey(OURS, ["db", "away"], {}, {ID: ["away"]})
    found.listed("db", [])
    found.decided({}, ())
    assert found.steps() == []
    (waits,) = found.transactions()
    assert (waits.outcome, waits.waits_for) == (ABORT, ("away",))
    found.listed("away", [])
    assert found.steps() == [Close((ID,))]


def test_a_removed_database_holds_nothing_up() -> None:
    found = Survey(OURS, [], {ID: ["removed"]})
    found.decided({}, ())
    assert found.steps() == [Close((ID,))]


def test_decisions_are_kept_for_a_week() -> None:
    marks = [Mark(100.0, 10), Mark(200.0, 20), Mark(300.0, 30)]
    assert forgettable(marks, 99.0 + KEEP_S) == 0
    assert forgettable(marks, 200.0 + KEEP_S) == 20
    assert forgettable([], KEEP_S) == 0
