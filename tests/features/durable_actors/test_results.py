"""An actor's memory of its answers: bounded, whole after a restart, never wrong about a call."""

import contextlib
import random

import pytest

from raycons.errors import Refused
from raycons.features.durable_actors.results import CallId, ResultCache, ResultPage


class Disk:
    """Answers that are written down, and read again."""

    def __init__(self, **bounds: int) -> None:
        self.bounds = bounds
        self.pages: dict[int, ResultPage] = {}
        self.answers = ResultCache(**bounds)

    def add(self, *answers: tuple[str, int, bytes]) -> None:
        calls = [(CallId(caller, number), answer) for caller, number, answer in answers]
        number, page, deleted = self.answers.add(calls)
        self.pages[number] = page
        for old in deleted:
            del self.pages[old]

    def restart(self) -> None:
        self.answers = ResultCache(**self.bounds)
        self.answers.load(sorted(self.pages.items()))


def test_a_repeated_call_gets_its_answer_and_a_new_one_none() -> None:
    disk = Disk()
    disk.add(("a", 5, b"five"), ("b", 1, b"one"))
    for _ in range(2):
        assert disk.answers.find(CallId("a", 5)) == b"five"
        assert disk.answers.find(CallId("a", 6)) is None
        assert disk.answers.find(CallId("c", 1)) is None
        disk.restart()


def test_a_call_whose_answer_is_forgotten_is_refused_for_as_long_as_its_caller_is_known() -> None:
    disk = Disk(most=3)
    disk.add(("a", 1, b""))
    for number in range(1, 50):
        disk.add(("b", number, b""))
        if number % 7 == 0:
            disk.restart()
    assert len(disk.pages) == 3
    for call in (CallId("a", 1), CallId("b", 1), CallId("b", 46)):
        with pytest.raises(Refused, match="not executed again"):
            disk.answers.find(call)
    assert disk.answers.find(CallId("a", 2)) is None
    assert disk.answers.find(CallId("b", 47)) == b""


def test_a_call_has_run_if_its_answer_is_stored_or_was() -> None:
    disk = Disk(most=1)
    disk.add(("a", 1, b""))
    disk.add(("a", 3, b""))
    disk.restart()
    ran = [disk.answers.has_run(CallId("a", number)) for number in range(5)]
    assert ran == [False, True, False, True, False]
    assert not disk.answers.has_run(CallId("b", 1))


def test_callers_that_are_forgotten_are_remembered_by_their_highest_number() -> None:
    disk = Disk(most=1, most_callers=2)
    for number in range(10, 20):
        disk.add((f"caller {number}", number, b""))
    disk.restart()
    with pytest.raises(Refused):
        disk.answers.find(CallId("caller 10", 10))
    assert disk.answers.find(CallId("somebody new", 17)) is None


def test_a_caller_that_was_forgotten_stays_refused_once_it_is_known_again() -> None:
    disk = Disk(most=3, most_callers=1)
    for caller, number in (("a", 8), ("b", 9), ("a", 7), ("c", 10), ("c", 11), ("c", 12)):
        disk.add((caller, number, b""))
    with pytest.raises(Refused):
        disk.answers.find(CallId("a", 8))


def test_no_page_has_more_callers_than_can_be_stored() -> None:
    disk = Disk(most=50, most_callers_of_page=30)
    for number in range(1, 101):
        disk.add((f"caller {number}", number, b""))
    disk.add(*(("burst", number, b"") for number in range(101, 151)))
    assert max(len(page.over) for page in disk.pages.values()) == 30
    disk.restart()
    for number in range(1, 101):
        with pytest.raises(Refused):
            disk.answers.find(CallId(f"caller {number}", number))
    assert disk.answers.find(CallId("somebody new", 71)) is None


def test_a_key_may_be_used_again_once_it_is_forgotten() -> None:
    disk = Disk(most=1)
    disk.add(("=order 7", 0, b"first"))
    assert disk.answers.find(CallId("=order 7", 0)) == b"first"
    disk.add(("a", 1, b""))
    assert disk.answers.find(CallId("=order 7", 0)) is None


def test_large_answers_are_forgotten_earlier() -> None:
    disk = Disk(most_bytes=100)
    disk.add(("a", 1, bytes(90)))
    disk.add(("a", 2, bytes(90)))
    with pytest.raises(Refused):
        disk.answers.find(CallId("a", 1))
    assert disk.answers.find(CallId("a", 2)) == bytes(90)


def test_no_call_is_ever_taken_for_new_that_was_answered() -> None:
    draw = random.Random(7)
    disk = Disk(most=20, most_bytes=150, most_callers=5)
    last = dict.fromkeys("abcdefghij", 0)
    clock = 0
    answered: list[CallId] = []
    for _ in range(3000):
        batch = []
        for _ in range(draw.randint(0, 4)):
            clock += 1
            caller = draw.choice("aaaabbbcdefghij")
            last[caller] = clock
            assert disk.answers.find(CallId(caller, clock)) is None
            batch.append((caller, clock, bytes(draw.randint(0, 9))))
        disk.add(*batch)
        answered += [CallId(caller, number) for caller, number, _ in batch]
        if draw.random() < 0.1:
            disk.restart()
        for call in draw.sample(answered, min(5, len(answered))):
            with contextlib.suppress(Refused):
                assert disk.answers.find(call) is not None
        assert len(disk.pages) < 30
