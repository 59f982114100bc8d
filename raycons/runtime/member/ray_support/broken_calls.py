"""Makes Ray fail this process's actor calls as soon as their connection breaks.

By default, Ray holds such a call for a second, to learn why the actor died. Without that wait, the
call may raise ActorUnavailableError in place of ActorDiedError. Members treat both alike.
"""

import logging
import os

from raycons.runtime.ray_internals.process import reload_worker_settings

log = logging.getLogger(__name__)

DEATH_INFO_WAIT = "RAY_timeout_ms_task_wait_for_death_info"


def fail_broken_calls_at_once() -> None:
    """Call this in an actor's constructor, while no calls are using Ray's settings.

    A `runtime_env` could set the variable too, but its worker imports Ray twice, and is never
    started ahead. If a future Ray lacks these internals, failovers wait for the election timeout.
    """
    os.environ.setdefault(DEATH_INFO_WAIT, "0")
    try:
        reload_worker_settings()
    except Exception as error:  # noqa: BLE001  the member works without it
        log.warning("event=slow-failure-detection reason=%r", error)
