"""What happens if a version of Ray lacks a private name, or has changed a signature.

A guarded function does nothing but access Ray, so that its guard cannot hide a bug elsewhere.
"""

import functools
import logging
from collections.abc import Callable
from typing import Any, NoReturn

from raycons.errors import ClusterError
from raycons.version import __version__

log = logging.getLogger(__name__)


OLDEST_RAY, NEWEST_RAY = "2.57", "2.61"  # that the tests run with

_CHANGED = (ImportError, AttributeError, TypeError, NotImplementedError)  # the last: Ray Client


def required[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """If Ray has changed, the function raises a ClusterError that names the tested versions."""
    return _guarded(function, _refuse)


def optional[**P, T](default: Any = None) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """If Ray has changed, the function returns `default`, and raycons works without it."""

    def fall_back(error: Exception) -> Any:
        log.debug("event=ray-internal-missing reason=%r", error)
        return default

    return lambda function: _guarded(function, fall_back)


def _guarded[**P, T](
    function: Callable[P, T], otherwise: Callable[[Exception], T]
) -> Callable[P, T]:
    @functools.wraps(function)
    def guarded(*arguments: P.args, **named: P.kwargs) -> T:
        try:
            return function(*arguments, **named)
        except _CHANGED as error:
            return otherwise(error)

    return guarded


def _refuse(error: Exception) -> NoReturn:
    import ray

    raise ClusterError(
        f"Ray {ray.__version__} lacks an internal interface that this call needs ({error}). "
        f"raycons {__version__} was tested with Ray {OLDEST_RAY} and {NEWEST_RAY}: upgrade "
        f"raycons, or run `pip install 'ray=={NEWEST_RAY}.*'`"
    ) from error
