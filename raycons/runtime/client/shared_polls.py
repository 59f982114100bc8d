"""Shares questions between callers, so that the leader holds and answers each of them only once.

A thousand up-to-date watches of one key ask the same question. Answers are immutable.

A question stays open even if all its callers have stopped waiting, until the leader answers, which
takes at most `LONG_POLL_S`. So a watch that is polled with a short timeout finds its last
question again.
"""

import asyncio
from asyncio import Future, Task
from collections.abc import Callable, Coroutine
from typing import Any


class SharedLongPolls[Q]:
    """Asks equal questions once while they are open."""

    def __init__(self, ask: Callable[[Q], Coroutine[Any, Any, Any]]) -> None:
        self._ask = ask
        self._callers: dict[Q, list[Future[Any]]] = {}  # of each open question
        self._tasks: set[Task[Any]] = set()

    def ask(self, question: Q, answer: Future[Any]) -> None:
        """Ask `question`, unless it is open, and set its result or exception in `answer`."""
        callers = self._callers.get(question)
        if callers is not None:
            callers.append(answer)
            return
        self._callers[question] = [answer]
        task = asyncio.create_task(self._ask(question))
        self._tasks.add(task)
        task.add_done_callback(lambda task: self._answered(question, task))

    def _answered(self, question: Q, task: Task[Any]) -> None:
        self._tasks.remove(task)
        callers = self._callers.pop(question)
        error = None if task.cancelled() else task.exception()
        for answer in callers:
            if answer.done():  # its caller stopped waiting
                continue
            if task.cancelled():
                answer.cancel()
            elif error is not None:
                answer.set_exception(error)
            else:
                answer.set_result(task.result())
