"""Writes to a bucket that need more than one request in some clouds. All functions block."""

import random
import time
from collections.abc import Callable
from typing import Any

import obstore
from obstore.exceptions import BaseError
from obstore.store import AzureStore

from raycons.features.buckets.errors import is_throttled, is_transient
from raycons.util.backoff import doubled

THROTTLED_S, MAX_THROTTLED_S, THROTTLED_RETRIES = 1.0, 8.0, 5
COPY_POLL_S, MAX_COPY_POLL_S, MAX_COPY_S = 0.05, 5.0, 15 * 60.0


def retry_throttled(write: Callable[[], object]) -> None:
    """Repeat a write that gets the status 429.

    GCS and R2 allow one write per second to a key, and obstore's own retries end sooner than that.
    """
    for retries in range(THROTTLED_RETRIES + 1):
        try:
            write()
        except BaseError as error:
            if retries == THROTTLED_RETRIES or not is_throttled(error):
                raise
            time.sleep(doubled(THROTTLED_S, MAX_THROTTLED_S, times=retries) * random.uniform(1, 2))
        else:
            return


def copy_object(store: Any, source: str, target: str, size_bytes: int, *, overwrite: bool) -> None:
    """Copy an object of this size. The source may be deleted when this returns.

    Azure may answer before it has copied anything, and obstore does not show the copy's status. But
    the target is empty until the copy is complete. If it stays so, this raises TimeoutError.
    """
    retry_throttled(lambda: obstore.copy(store, source, target, overwrite=overwrite))
    deadline, delay_s = time.monotonic() + MAX_COPY_S, COPY_POLL_S
    while isinstance(store, AzureStore):
        try:
            if obstore.head(store, target)["size"] or not size_bytes:
                return
        except BaseError as error:
            if not is_transient(error) or time.monotonic() >= deadline:
                raise
        else:
            if time.monotonic() >= deadline:
                obstore.delete(store, target)
                raise TimeoutError(f"Azure has not completed the copy to {target}")
        time.sleep(delay_s)
        delay_s = doubled(delay_s, MAX_COPY_POLL_S)
