"""A thread that waits for raycons' loop misses neither a signal nor the end of its call."""

import asyncio
import signal
import threading
from queue import SimpleQueue
from typing import Any

import pytest

from raycons.runtime.client import background as module
from raycons.runtime.client.background import background

PATIENCE_S = 30.0


@pytest.mark.slow
def test_a_signal_that_does_not_wake_the_thread_is_handled() -> None:
    """So it is with one that arrives just before the thread sleeps, or in another thread."""
    handled = threading.Event()

    async def wait_for_the_handler() -> bool:
        await asyncio.sleep(0.1)  # the main thread falls asleep
        signal.pthread_kill(threading.get_ident(), signal.SIGUSR1)
        return await asyncio.to_thread(handled.wait, PATIENCE_S)

    former = signal.signal(signal.SIGUSR1, lambda *_: handled.set())
    try:
        assert background().run(wait_for_the_handler())
    finally:
        signal.signal(signal.SIGUSR1, former)


def test_an_interrupt_at_the_end_of_an_uninterruptible_call(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    waits: list[object] = []

    class Interrupted(SimpleQueue[Any]):
        def get(self, block: bool = True, timeout: float | None = None) -> Any:
            waits.append(timeout)
            if len(waits) > 1:
                return None  # a real one would stay empty
            super().get()
            raise KeyboardInterrupt

    monkeypatch.setattr(module, "new_mailbox", Interrupted)
    with pytest.raises(KeyboardInterrupt):
        background().run_uninterruptible(asyncio.sleep(0.1))
    assert len(waits) <= 1
