"""A leader's record of one peer, as far as Raft and MultiPaxos share it."""

from raycons.config import RaftSettings
from raycons.consensus.common.window import InflightWindow
from raycons.consensus.health import PeerHealth


class PeerProgress:
    """The messages in flight to a peer, and its answers to heartbeats."""

    __slots__ = (
        "acked_round",
        "checked_round",
        "health",
        "heard_at",
        "promised_until",
        "sent_round",
        "version",
        "window",
    )

    def __init__(self, settings: RaftSettings, now: float) -> None:
        self.window = InflightWindow(settings)
        self.heard_at = now
        self.health = PeerHealth()
        self.acked_round = 0  # the newest heartbeat that it confirmed
        self.checked_round = 0  # the last heartbeat at which the leader checked for lost messages
        self.sent_round = 0  # the newest round when the leader began to wait for an answer
        # the end of its promise not to vote, on the leader's clock, with the margin subtracted
        self.promised_until = 0.0
        self.version = 0  # the newest format that it handles; 0: not reported yet

    @property
    def distance_s(self) -> float:
        return self.window.distance_s
