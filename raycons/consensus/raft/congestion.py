"""Congestion: a leader refuses commands while its backlog is both long and old.

Clients repeat a command that takes long, and each repetition is another entry. If those arrive
faster than the followers store them, every command waits longer than the last, and none is answered
in time. A backlog that fits into the window of Appends is harmless, because it commits together.
"""

from raycons.config import RaftSettings
from raycons.consensus.common.window import fixed_messages
from raycons.consensus.quorum import Index

MAX_WAIT_S = 5.0  # by then, a client has sent its command three times


class Congestion:
    """Times one of a leader's commands at a time."""

    __slots__ = ("_index", "_proposed_at", "_window_bytes")

    def __init__(self, settings: RaftSettings) -> None:
        messages_bytes = fixed_messages(settings) * settings.max_append_bytes
        self._window_bytes = min(messages_bytes, settings.max_inflight_bytes)
        self._index: Index = 0
        self._proposed_at = 0.0

    def admits(self, index: Index, commit: Index, uncommitted_bytes: int, now: float) -> bool:
        """Whether the leader may append a command at `index`."""
        if commit >= self._index:
            self._index, self._proposed_at = index, now
        return uncommitted_bytes <= self._window_bytes or now <= self._proposed_at + MAX_WAIT_S
