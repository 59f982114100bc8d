"""The databases that an idle resolver asks between its looks at all of them."""

import pytest

from raycons.consensus.commitment.attention import SILENT_PAUSE_S, Attention
from raycons.consensus.commitment.recovery import Prepared

from .test_recovery import NAME, survey

ALL = {"db1", "db2", "db3"}
HOUR_S = 3600.0


@pytest.fixture
def idle() -> Attention:
    """It has just asked all databases, an hour after the last event."""
    attention = Attention(now=0.0)
    assert attention.choose(HOUR_S, ALL, []) == ALL
    return attention


def test_the_databases_of_each_open_transaction(idle: Attention) -> None:
    assert idle.choose(HOUR_S + 1, ALL, []) == set()
    assert idle.choose(HOUR_S + 2, ALL, [["db1"], ["db2", "forgotten"]]) == {"db1", "db2"}


def test_a_database_that_has_not_answered(idle: Attention) -> None:
    """A program may have died in a commit while it was away."""
    assert idle.choose(HOUR_S + SILENT_PAUSE_S, ALL, [], {"db3"}) == {"db3"}
    assert idle.choose(HOUR_S + 1.5 * SILENT_PAUSE_S, ALL, [], {"db3"}) == set()


def test_all_databases_after_a_coordinator_has_ended(idle: Attention) -> None:
    idle.event(HOUR_S)
    assert idle.choose(HOUR_S + 1, ALL, []) == ALL


def test_all_databases_after_a_survey_has_found_a_transaction(idle: Attention) -> None:
    idle.surveyed(HOUR_S, survey())
    assert idle.choose(HOUR_S + 1, ALL, []) == set()
    idle.surveyed(HOUR_S + 1, survey(Prepared(NAME, 0.1)))
    assert idle.holding == {"db"}
    assert idle.choose(HOUR_S + 2, ALL, []) == ALL
