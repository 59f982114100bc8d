"""Passwords that change: the resolver gets the current one from a function or a file.

orders = WithPassword(orders_pool, lambda: boto3.client("rds").generate_db_auth_token(...))

with raycons.transaction("prod", orders=orders, stock=stock_db) as t:
    ...
"""

import asyncio
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future
from inspect import iscoroutinefunction
from pathlib import Path
from typing import Any

from raycons.errors import BadArgument
from raycons.features.transactions.participants import Away
from raycons.runtime.serialization.pickles import dumps, loads
from raycons.util import thread_locks

_fetching: dict[bytes, Future[str]] = {}  # by pickled function: its call in progress

os.register_at_fork(after_in_child=_fetching.clear)  # the threads stay in the parent


class WithPassword:
    """A database whose password changes, or is a token that expires.

    The cluster stores the function, or the path, instead of the password.

    Args:
        database: anything that `raycons.transaction` accepts for PostgreSQL. A connection string
            can omit the password.
        password: a function without arguments that returns the current password, or the
            `pathlib.Path` of a file that holds only the password. The resolver uses it for each
            connection that it opens, on any host of the Ray cluster.

    Raises:
        BadArgument: `password` is neither a function nor a path, or cannot be pickled.
    """

    def __init__(self, database: Any, password: Callable[[], str] | os.PathLike[str]) -> None:
        self.database = database
        self._function = _as_function(password)
        try:
            self.pickled = dumps(self._function)
        except Exception as error:
            raise BadArgument(
                "the resolver needs a copy of the password function, which cannot be pickled "
                f"({error}): create clients and locks inside the function"
            ) from error

    def current(self) -> str:
        """Return the current password. This may block."""
        return _call(self._function)


def _as_function(password: Any) -> Callable[[], str]:
    if isinstance(password, os.PathLike):
        return Path(password).absolute().read_text
    if not callable(password) or iscoroutinefunction(password):
        raise BadArgument(  # without the value, which may be the password itself
            "WithPassword needs a function that returns the password, not an async one, or the "
            f"pathlib.Path of a file, not a {type(password).__name__}"
        )
    function: Callable[[], str] = password
    return function


def _call(function: Callable[[], object]) -> str:
    password = function()
    if not isinstance(password, str):
        raise BadArgument(
            f"the password function returned a {type(password).__name__}, not a string"
        )
    return password.rstrip("\r\n")


async def fetch_password(pickled: bytes) -> str:
    """The current password from `WithPassword.pickled`; raises Away if there is none.

    A function that hangs occupies one thread of its own, so it delays no other database.
    """
    call: Future[str] = thread_locks.Future()
    call.set_running_or_notify_cancel()  # a caller that gives up must not cancel it for the others
    running = _fetching.setdefault(pickled, call)
    if running is call:
        threading.Thread(
            target=_fetch, args=(pickled, call), name="raycons-password", daemon=True
        ).start()
    return await asyncio.wrap_future(running)


def _fetch(pickled: bytes, call: Future[str]) -> None:
    try:
        try:
            password = _call(loads(pickled))
        finally:
            del _fetching[pickled]
    except BaseException as error:  # noqa: BLE001 - the user's function may raise anything
        call.set_exception(Away(f"its password is not available: {type(error).__name__}: {error}"))
    else:
        call.set_result(password)
