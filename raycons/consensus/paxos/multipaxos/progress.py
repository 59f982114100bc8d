"""The leader's view of one peer, and the limits for sending to it."""

from collections import deque

from raycons.consensus.health import PeerHealth
from raycons.consensus.quorum import Index


class Progress:
    """The leader's record of one peer."""

    __slots__ = (
        "accepted",
        "acked_round",
        "beyond",
        "checked_accepted",
        "checked_round",
        "health",
        "heard_at",
        "inflight",
        "inflight_bytes",
        "known",
        "last_acknowledged",
        "next",
        "promised_until",
        "round_of_news",
        "sent_round",
        "version",
    )

    def __init__(self, next: Index, now: float) -> None:
        self.next: Index = next  # the first slot to send
        self.accepted: Index = next - 1  # the peer has every slot up to here
        self.beyond: set[Index] = set()  # the slots above `accepted` that the peer has as well
        self.last_acknowledged: Index = 0  # the highest slot that it acknowledged
        self.known: Index = 0  # it has every chosen value up to here, as it reported
        self.inflight: deque[tuple[Index, int]] = deque()  # (last slot, bytes) of each Accept
        self.inflight_bytes = 0
        self.heard_at = now
        self.health = PeerHealth()
        self.acked_round = 0  # the newest heartbeat that it confirmed
        self.checked_round = 0  # the last heartbeat at which the leader checked for lost messages
        self.checked_accepted: Index = 0  # the value of `accepted` at that check
        self.round_of_news = 0  # the newest round when it last acknowledged something
        self.sent_round = 0  # the newest round when the leader began to wait for an answer
        # the end of its lease promise, on the leader's clock, with the margin subtracted
        self.promised_until = 0.0
        self.version = 0  # the newest format that it can read; 0: not reported yet

    @property
    def match(self) -> Index:
        """The slot up to which the peer reported that it has every chosen value."""
        return self.known

    @property
    def condition(self) -> str:
        return "repeat" if self.beyond else "pipeline"

    def held(self, first: Index) -> Index:
        """The slot up to which the peer has a value in every slot.

        Below `first` these are the chosen values; from there on, what this leader proposed.
        """
        return self.accepted if self.known >= first - 1 else self.known

    def may_send(self, max_messages: int, max_bytes: int) -> bool:
        """Whether the leader may send another Accept now."""
        return len(self.inflight) < max_messages and self.inflight_bytes < max_bytes

    def sent(self, last: Index, size_bytes: int) -> None:
        """An Accept with slots up to `last` was sent."""
        self.next = last + 1
        self.inflight.append((last, size_bytes))
        self.inflight_bytes += size_bytes

    def acknowledged(self, first: Index, last: Index, round: int) -> None:
        """The peer accepted these slots; answers may arrive out of order."""
        if last > self.last_acknowledged:
            self.last_acknowledged, self.round_of_news = last, round
        if last > self.accepted:
            self.round_of_news = round
            if first <= self.accepted + 1:
                self._holds(last)
            else:
                self.beyond.update(range(first, last + 1))

    def knows(self, decided: Index) -> None:
        """The peer has every chosen value up to `decided`, from any source."""
        self.known = max(self.known, decided)
        if decided > self.accepted:
            self._holds(decided)

    def _holds(self, last: Index) -> None:
        self.accepted = last
        while self.accepted + 1 in self.beyond:
            self.accepted += 1
        if self.beyond:
            self.beyond = {slot for slot in self.beyond if slot > self.accepted}
        while self.inflight and self.inflight[0][0] <= self.accepted:
            self.inflight_bytes -= self.inflight.popleft()[1]
        self.next = max(self.next, self.accepted + 1)

    def begin_again(self) -> None:
        """Messages may be lost: send everything again that it has not acknowledged."""
        self.next = self.accepted + 1
        self.inflight.clear()
        self.inflight_bytes = 0
