"""The clock of members and clients, which is monotonic and continues during a suspension.

A leader and its followers measure a promise not to vote with their own clocks. If the leader's
clock stopped during a suspension, it would rely on promises that have ended at the followers.

If a hypervisor pauses a virtual machine, all its clocks stop. Its wall clock is corrected only
later, possibly after the leader has answered reads. This case cannot be detected, and is
documented.
"""

import time

from raycons.runtime.system.own import BOOT_CLOCK


def boottime() -> float:
    """Seconds since the computer started, including the time for which it was suspended."""
    return time.clock_gettime(BOOT_CLOCK)


def time_of_day() -> float:
    """Seconds since 1970, for schedules, and for charts with events of several hosts."""
    return time.time()
