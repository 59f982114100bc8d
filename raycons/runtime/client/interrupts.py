"""What a thread acquires and gives up, although it can be interrupted at any moment.

An interrupt (Ctrl-C, or a notebook's stop button) raises an exception wherever the thread is, for
example after the cluster has granted a lock, and before the program has it. CPython handles signals
when a function starts, after a call has returned, and when a loop repeats. So nothing is lost if

- a function undoes what it acquired, whatever exception it ends with (`Acquisition`);
- the first call of a function that gives up something has done it all (`PreparedRelease`), and the
  function handles no signals before (`starts_uninterrupted`).
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from functools import partial
from opcode import opmap
from typing import Any

from raycons.errors import NotHeld, RayconsError
from raycons.runtime.client.background import (
    AwaitedCall,
    BackgroundLoop,
    BlockingCall,
    ThreadWaiter,
)

# Returns None if there is nothing to give back.
type ReleaseCallback[T] = Callable[[T], Coroutine[Any, Any, object] | None]

# The argument of a function's RESUME instruction. With the second one, which stands for a return
# from `yield from`, CPython handles no signals there.
_AT_START, _AFTER_YIELD = 0, 2


def starts_uninterrupted[F: Callable[..., Any]](function: F) -> F:
    """Decorator: CPython handles signals in `function` only after the first call there."""
    code = function.__code__
    instructions = bytearray(code.co_code)
    for place in range(0, len(instructions), 2):
        if instructions[place] == opmap.get("RESUME"):
            if instructions[place + 1] == _AT_START:
                instructions[place + 1] = _AFTER_YIELD
            break
    function.__code__ = code.replace(co_code=bytes(instructions))
    return function


class Acquisition[T]:
    """A call that acquires something for a thread.

        try:
            return acquisition.run()
        except BaseException:
            acquisition.undo()
            raise

    `undo` is a C function, so its effect comes before a second interrupt.
    """

    def __init__(
        self,
        background: BackgroundLoop,
        coroutine: Coroutine[Any, Any, T],
        give_back: ReleaseCallback[T],
    ) -> None:
        self._background = background
        self._call = BlockingCall(coroutine)
        self._give_back = give_back
        self.undo = partial(background.loop.call_soon_threadsafe, self._undo)

    def run(self) -> T:
        """Wait for the result; raises the same as `BackgroundLoop.run`."""
        self._background.start(self._call)
        self._call.wait()
        return self._call.outcome()

    async def run_awaited(self) -> T:
        """As `run`, for a coroutine on another loop, whose interrupt is a cancellation."""
        self._call = call = AwaitedCall(self._call.coroutine)
        return await call.run(self._background)

    def _undo(self) -> None:
        """Cancel the call, or give back its result; runs on the loop."""
        self._background.cancel(self._call)
        if self._call.task is not None:
            self._call.task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[T]) -> None:
        if not task.cancelled() and task.exception() is None:
            giving_back = self._give_back(task.result())
            if giving_back is not None:
                self._background.spawn(_ignore_errors(giving_back))


class DirectAcquisition[T]:
    """An `Acquisition` whose first attempt the thread makes by itself; it is used the same way.

    attempt    returns the result, or None if the loop must go on
    rest       makes the acquisition that goes on
    withdraw   gives back on the loop what `attempt` has sent, unless the rest has taken that over
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        attempt: Callable[[], T | None],
        rest: Callable[[], Acquisition[T]],
        withdraw: Callable[[], object],
    ) -> None:
        self._attempt = attempt
        self._rest = rest
        self._begun: list[Acquisition[T]] = []
        self.undo = partial(loop.call_soon_threadsafe, _undo, self._begun, withdraw)

    def run(self) -> T:
        result = self._attempt()
        if result is not None:
            return result
        self._begun.append(self._rest())
        return self._begun[0].run()


def _undo[T](begun: list[Acquisition[T]], withdraw: Callable[[], object]) -> None:
    for acquisition in begun:
        acquisition._undo()
    withdraw()


async def _ignore_errors(coroutine: Coroutine[Any, Any, object]) -> None:
    with contextlib.suppress(RayconsError):  # it was lost before
        await coroutine


class PreparedRelease:
    """A call that gives up what a thread has, prepared while it has it.

    `begin` is a C function, which passes its arguments to the call. The call goes on if
    `wait` is interrupted.
    """

    def __init__(
        self, background: BackgroundLoop, call: Callable[..., Coroutine[Any, Any, object]]
    ) -> None:
        self.background = background
        self._waiter: ThreadWaiter[object] = ThreadWaiter()
        # Not a method: with that cycle, only the garbage collector would free what `call` holds.
        soon = background.loop.call_soon_threadsafe
        self.begin = partial(soon, _begin_release, background, call, self._waiter)

    @starts_uninterrupted
    def run(self, attempt: Callable[..., bool], *arguments: Any) -> None:
        """`begin` and `wait`, unless `attempt` does it all on this thread, and returns True.

        Both get the arguments. After an interrupt the call begins, however far `attempt` got.
        """
        is_done = False
        try:
            is_done = attempt(*arguments)
        finally:
            if not is_done:
                self.begin(*arguments)
        if not is_done:
            self.wait()

    def wait(self) -> None:
        """Wait until the call has ended; raises its exceptions, and NotHeld in a forked process."""
        if self.background.inherited:
            raise NotHeld("a forked process does not hold what its parent has acquired")
        self.background.check_wait()
        self._waiter.wait()
        self._waiter.outcome()


def _begin_release(
    background: BackgroundLoop,
    call: Callable[..., Coroutine[Any, Any, object]],
    waiter: ThreadWaiter[object],
    *arguments: Any,
) -> None:
    background.spawn(call(*arguments)).add_done_callback(waiter.finished)
