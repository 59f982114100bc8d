"""Keeps a coordinator and its workers at one version of raycons, so their messages may change.

A program replaces a coordinator that is older than itself. A newer one stays, because it reads all
that older programs store, and because two programs would otherwise replace each other's for ever.

While hosts are upgraded one by one, Ray may start a process on a host with another version. That
process fails as if it had no raycons, and so the next one gets a copy (`ray_connection.shipping`).
"""

import logging
import re
from collections.abc import Callable

from raycons.runtime.ray_internals.process import TASK_LOGGER
from raycons.version import __version__


def version_check(*, accepts_newer: bool = False) -> Callable[[], None]:
    """A function that raises ImportError in a process whose version is not that of this one.

    Ray pickles it as a whole, so it also runs where this module does not exist.
    """
    wanted = __version__

    def check() -> None:
        import raycons

        found = getattr(raycons, "__version__", "0")
        ours, theirs = ([*map(int, re.findall(r"\d+", each)[:3])] for each in (wanted, found))
        if found != wanted and not (accepts_newer and theirs >= ours):
            # `lacks_raycons` looks for these words, which are Ray's.
            why = f"raycons {wanted} failed to import on the worker, which has {found}"
            # Ray would print the traceback of an actor's start, although the caller handles it.
            logging.getLogger(TASK_LOGGER).addFilter(lambda line: why not in line.getMessage())
            raise ImportError(why)

    return check


def is_older(version: str) -> bool:
    """Whether `version` came before that of this process.

    >>> is_older("0.1.10"), is_older(__version__), is_older("100.0.0")
    (True, False, False)
    """
    ours, theirs = ([*map(int, re.findall(r"\d+", each)[:3])] for each in (__version__, version))
    return theirs < ours
