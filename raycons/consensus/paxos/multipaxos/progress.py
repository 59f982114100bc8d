"""The leader's view of one peer, and the limits for sending to it."""

from raycons.config import RaftSettings
from raycons.consensus.common.progress import PeerProgress
from raycons.consensus.quorum import Index


class Progress(PeerProgress):
    """The leader's record of one peer."""

    __slots__ = (
        "accepted",
        "beyond",
        "checked_accepted",
        "known",
        "last_acknowledged",
        "next",
        "round_of_news",
    )

    def __init__(self, next: Index, settings: RaftSettings, now: float) -> None:
        super().__init__(settings, now)
        self.next: Index = next  # the first slot to send
        self.accepted: Index = next - 1  # the peer has every slot up to here
        self.beyond: set[Index] = set()  # the slots above `accepted` that the peer has as well
        self.last_acknowledged: Index = 0  # the highest slot that it acknowledged
        self.known: Index = 0  # it has every chosen value up to here, as it reported
        self.checked_accepted: Index = 0  # the value of `accepted` at that check
        self.round_of_news = 0  # the newest round when it last acknowledged something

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

    def sent(self, last: Index, size_bytes: int, now: float) -> None:
        """An Accept with slots up to `last` was sent."""
        self.next = last + 1
        self.window.add(last, size_bytes, now)

    def acknowledged(self, first: Index, last: Index, round: int, now: float) -> None:
        """The peer accepted these slots; answers may arrive out of order."""
        if last > self.last_acknowledged:
            self.last_acknowledged, self.round_of_news = last, round
        if last > self.accepted:
            self.round_of_news = round
            if first <= self.accepted + 1:
                self._holds(last, now)
            else:
                self.beyond.update(range(first, last + 1))

    def knows(self, decided: Index, now: float) -> None:
        """The peer has every chosen value up to `decided`, from any source."""
        self.known = max(self.known, decided)
        if decided > self.accepted:
            self._holds(decided, now)

    def _holds(self, last: Index, now: float) -> None:
        self.accepted = last
        while self.accepted + 1 in self.beyond:
            self.accepted += 1
        if self.beyond:
            self.beyond = {slot for slot in self.beyond if slot > self.accepted}
        self.window.acknowledge(self.accepted, now)
        self.next = max(self.next, self.accepted + 1)

    def begin_again(self) -> None:
        """Messages may be lost: send everything again that it has not acknowledged."""
        self.next = self.accepted + 1
        self.window.clear()
