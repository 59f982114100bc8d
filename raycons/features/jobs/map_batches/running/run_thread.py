"""Lends the thread of a run to the calls: it has made the instance, and Ray knows its task."""

import asyncio
import contextvars
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue

from raycons.util import thread_locks


class RunThread:
    """Makes calls, or runs their event loop, while other threads do all else."""

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None  # in `serve_on_loop`
        self._calls: SimpleQueue[Callable[[], None] | None] = SimpleQueue()

    def submit(self, call: Callable[[], None]) -> None:
        """Have `serve` make this call."""
        self._calls.put(call)

    def serve(self, work: Callable[[], None]) -> None:
        """Make the submitted calls until `work` returns or raises, in another thread."""
        outcome = _in_thread(work)
        outcome.add_done_callback(lambda _: self._calls.put(None))
        while call := self._calls.get():
            call()
        outcome.result()

    async def serve_on_loop(self, work: Callable[[], None]) -> None:
        """Keep the event loop running until `work` returns or raises, in another thread."""
        self.loop = asyncio.get_running_loop()
        outcome = _in_thread(work)
        # As the error of a task, SystemExit would end the loop.
        ended: Future[None] = thread_locks.Future()
        outcome.add_done_callback(lambda _: ended.set_result(None))
        await asyncio.wrap_future(ended)
        outcome.result()


def _in_thread(work: Callable[[], None]) -> Future[None]:
    outcome: Future[None] = thread_locks.Future()

    def run() -> None:
        try:
            work()
            outcome.set_result(None)
        except BaseException as error:  # noqa: BLE001  the run's thread raises it
            outcome.set_exception(error)

    context = contextvars.copy_context()
    threading.Thread(target=context.run, args=(run,), name="raycons-run", daemon=True).start()
    return outcome
