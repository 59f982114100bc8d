"""How a handle for asyncio shows itself in a notebook."""

import asyncio
import contextlib
import importlib
from collections.abc import Awaitable, Callable

_filling: set[asyncio.Task[None]] = set()  # event loops keep only weak references


def display_later(handle: object, table: Callable[[], Awaitable[str | None]]) -> None:
    """Show the handle's `repr`, and replace it with the table when the cluster has answered.

    IPython does not await what it displays, and a wait here would block the handle's own loop.
    """
    text = {"text/plain": repr(handle)}
    shown = importlib.import_module("IPython.display").display(text, raw=True, display_id=True)

    async def fill() -> None:
        if html := await table():
            shown.update({**text, "text/html": html}, raw=True)

    with contextlib.suppress(RuntimeError):  # no loop runs, as in a terminal between two inputs
        task = asyncio.get_running_loop().create_task(fill())
        _filling.add(task)
        task.add_done_callback(_filling.discard)
