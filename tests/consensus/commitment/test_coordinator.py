"""What a coordinator does next, for each story of its participants and its cluster."""

import pytest

from raycons.consensus.commitment.coordinator import (
    Answer,
    CommitAlone,
    Coordinator,
    Decide,
    End,
    Finish,
    Leave,
    Outcome,
    Prepare,
    Vote,
)

COMMIT, ABORT = Outcome.COMMIT, Outcome.ABORT
YES, NO, LOST = Vote.YES, Vote.NO, Vote.LOST


def prepared(*participants: str) -> Coordinator:
    """A coordinator that has requested the decision to commit."""
    coordinator = Coordinator(participants, in_entry=True)
    requests = coordinator.begin()
    for name in participants:
        requests = coordinator.voted(name, YES)
    assert requests == [Decide(COMMIT)]
    return coordinator


def test_two_databases_commit() -> None:
    coordinator = Coordinator(["orders", "stock"])
    assert coordinator.begin() == [Prepare("orders"), Prepare("stock")]
    assert coordinator.voted("stock", YES) == []
    assert coordinator.voted("orders", YES) == [Decide(COMMIT)]
    assert coordinator.decided(COMMIT) == [Finish("orders", COMMIT), Finish("stock", COMMIT)]
    assert coordinator.finished("orders", done=True) == []
    assert coordinator.finished("stock", done=True) == [Answer(COMMIT)]


@pytest.mark.parametrize(
    ("writers", "readers", "in_entry", "first"),
    [
        ([], [], False, [Answer(COMMIT)]),
        ([], [], True, [Decide(COMMIT)]),
        (["a"], [], False, [CommitAlone("a")]),
        (["a"], [], True, [Prepare("a")]),
        ([], ["a"], False, [End("a")]),
        (["a"], ["b", "c"], False, [End("b"), End("c")]),
        (["a", "b"], ["c"], False, [End("c"), Prepare("a"), Prepare("b")]),
    ],
)
def test_no_second_phase_without_need(
    writers: list[str], readers: list[str], in_entry: bool, first: list[object]
) -> None:
    assert Coordinator(writers, readers, in_entry=in_entry).begin() == first


def test_the_only_writer_commits_after_all_readers() -> None:
    coordinator = Coordinator(["a"], ["b"])
    coordinator.begin()
    assert coordinator.voted("b", YES) == [CommitAlone("a")]
    assert coordinator.committed_alone(COMMIT) == [Answer(COMMIT)]


def test_a_reader_that_cannot_end_aborts_the_only_writer() -> None:
    coordinator = Coordinator(["a"], ["b"])
    coordinator.begin()
    assert coordinator.voted("b", NO) == [Finish("a", ABORT)]


def test_a_refusal_rolls_back_the_others() -> None:
    coordinator = Coordinator(["a", "b", "c"])
    coordinator.begin()
    coordinator.voted("a", YES)
    coordinator.voted("b", NO)
    assert coordinator.voted("c", YES) == [Finish("a", ABORT), Finish("c", ABORT)]
    coordinator.finished("a", done=True)
    assert coordinator.finished("c", done=True) == [Answer(ABORT)]


def test_a_lost_vote_leaves_an_abort_for_the_resolver() -> None:
    coordinator = Coordinator(["a", "b"])
    coordinator.begin()
    coordinator.voted("a", YES)
    assert coordinator.voted("b", LOST) == [Finish("a", ABORT)]
    assert coordinator.finished("a", done=True) == [Decide(ABORT)]
    assert coordinator.decided(ABORT) == [Answer(ABORT, frozenset({"b"}))]


def test_an_abort_that_cannot_be_recorded_is_left_to_the_resolver() -> None:
    coordinator = Coordinator(["a", "b"])
    coordinator.begin()
    coordinator.voted("a", LOST)
    assert coordinator.voted("b", LOST) == [Decide(ABORT)]
    assert coordinator.refused() == [Decide(ABORT)]
    assert coordinator.give_up() == [Leave(), Answer(ABORT, frozenset({"a", "b"}))]


def test_a_decision_that_was_not_written_aborts_at_once() -> None:
    coordinator = prepared("a")
    assert coordinator.refused() == [Finish("a", ABORT)]


@pytest.mark.parametrize("first", [COMMIT, ABORT])
def test_an_unknown_decision_is_asked_for(first: Outcome) -> None:
    coordinator = prepared("a")
    assert coordinator.unanswered() == [Decide(ABORT)]
    assert coordinator.refused() == [Decide(ABORT)]  # this says nothing about the first request
    assert coordinator.decided(first) == [Finish("a", first)]
    assert coordinator.finished("a", done=True) == [Answer(first)]


def test_an_unknown_decision_is_never_guessed() -> None:
    coordinator = prepared("a")
    coordinator.unanswered()
    assert coordinator.give_up() == [Leave(), Answer(None, frozenset({"a"}))]


def test_a_recovery_that_came_first_has_decided() -> None:
    assert prepared("a").decided(ABORT) == [Finish("a", ABORT)]


def test_a_database_that_is_away_at_commit_follows_later() -> None:
    coordinator = prepared("a", "b")
    coordinator.decided(COMMIT)
    coordinator.finished("a", done=True)
    assert coordinator.finished("b", done=False) == [Answer(COMMIT, frozenset({"b"}))]
