"""Adapts a benchmark to a driver outside the Ray cluster, at an address with ray://."""

import logging
from concurrent.futures import InvalidStateError

from raycons.runtime.member.ray_support.lookup import ray_connection_id
from raycons.runtime.ray_internals.process import CLIENT_LOGGER


def uses_ray_client() -> bool:
    """Whether this process is connected through Ray Client."""
    import ray

    return bool(ray.is_initialized()) and not ray_connection_id()


def ignore_late_replies() -> None:
    """Keep Ray Client from logging a traceback for each reply to a cancelled call.

    Closing a connection cancels its calls. Their replies can arrive after the benchmark has ended.
    """
    logging.getLogger(CLIENT_LOGGER).addFilter(_is_not_late_reply)


def _is_not_late_reply(record: logging.LogRecord) -> bool:
    return not (record.exc_info and isinstance(record.exc_info[1], InvalidStateError))
