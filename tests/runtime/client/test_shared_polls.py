"""Equal questions share one request while it is open."""

import asyncio
from asyncio import Future
from typing import Any

import pytest

from raycons.runtime.client.shared_polls import SharedLongPolls


class Leader:
    """Answers when the test says so."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, Future[str]]] = []
        self.questions: SharedLongPolls[str] = SharedLongPolls(self._ask)

    async def _ask(self, question: str) -> str:
        answer: Future[str] = Future()
        self.asked.append((question, answer))
        return await answer

    async def callers(self, *questions: str) -> list[Future[Any]]:
        answers: list[Future[Any]] = [Future() for _ in questions]
        for question, answer in zip(questions, answers, strict=True):
            self.questions.ask(question, answer)
        await asyncio.sleep(0)
        return answers


def test_equal_questions_share_an_answer() -> None:
    async def main() -> None:
        leader = Leader()
        answers = await leader.callers("a", "a", "b")
        assert [question for question, _ in leader.asked] == ["a", "b"]
        leader.asked[0][1].set_result("news")
        assert await asyncio.gather(*answers[:2]) == ["news", "news"]
        assert not answers[2].done()
        await leader.callers("a")  # it was answered, so it is asked again
        assert [question for question, _ in leader.asked] == ["a", "b", "a"]

    asyncio.run(main())


def test_a_caller_that_gives_up_takes_nothing_from_the_others() -> None:
    async def main() -> None:
        leader = Leader()
        answers = await leader.callers("a", "a")
        answers[0].cancel()
        leader.asked[0][1].set_result("news")
        assert await answers[1] == "news"

    asyncio.run(main())


def test_everybody_gets_the_error() -> None:
    async def main() -> None:
        leader = Leader()
        answers = await leader.callers("a", "a")
        leader.asked[0][1].set_exception(OSError("lost"))
        for answer in answers:
            with pytest.raises(OSError, match="lost"):
                await answer

    asyncio.run(main())
