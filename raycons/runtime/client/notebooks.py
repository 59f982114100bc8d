"""How a handle for asyncio shows itself in a notebook."""

import asyncio
import contextlib
import importlib
from collections.abc import Awaitable, Callable

from raycons.errors import RayconsError
from raycons.util.tasks import in_background


def display_later(handle: object, table: Callable[[], Awaitable[str]]) -> None:
    """Show the handle's `repr`, and replace it with the table when the cluster has answered.

    IPython does not await what it displays, and a wait here would block the handle's own loop.
    """
    text = {"text/plain": repr(handle)}
    shown = importlib.import_module("IPython.display").display(text, raw=True, display_id=True)

    async def fill() -> None:
        with contextlib.suppress(RayconsError):
            shown.update({**text, "text/html": await table()}, raw=True)

    if asyncio._get_running_loop() is not None:  # none runs in a terminal between two inputs
        in_background(fill())
