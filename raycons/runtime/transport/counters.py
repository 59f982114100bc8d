"""The counters of a transport, and log lines for rejected connections."""

import logging
import time

logger = logging.getLogger("raycons.transport")

NAMES = (
    "frames_sent",
    "frames_received",
    "bytes_sent",
    "bytes_received",
    "connections_opened",
    "dropped_unreachable",  # no live connection to the recipient
    "dropped_full",  # the recipient's buffer is full
    "dropped_oversize",  # larger than the recipient accepts
    "dropped_gate",  # an injected partition
    "dropped_incarnation",  # for an earlier incarnation of this member
    "dropped_version",  # a frame of another protocol version
    "dropped_unknown_kind",
    "rejected_stranger",  # does not speak this protocol
    "rejected_version",
    "rejected_secret",
    "rejected_cluster",
    "rejected_identity",  # not the dialed member, or an older holder of a connected identity
    "rejected_admission",  # the member refused it
    "rejected_malformed",
    "rejected_oversize",
    "rejected_deadline",  # did not authenticate in time
    "rejected_crowd",  # too many clients, or too many unauthenticated connections
    "rejected_slow",  # a client that does not read its answers
    "refused_by_other",  # the other side refused this one
)


class Counters(dict[str, int]):
    """The counters by name. Rejections are also logged, at most one of each kind a second."""

    def __init__(self, level: int) -> None:
        super().__init__((name, 0) for name in NAMES)
        self._level = level  # of the log lines
        self._quiet_until: dict[str, float] = {}

    def reject(self, name: str, reason: str, who: str) -> None:
        """Count a rejected connection; repeated attempts cannot flood the log."""
        self[name] += 1
        now = time.monotonic()
        if now >= self._quiet_until.get(name, 0.0):
            self._quiet_until[name] = now + 1.0
            logger.log(self._level, "connection with %s ended: %s (%s)", who, reason, name)
