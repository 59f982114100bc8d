"""Which deliveries a fault model allows."""

from itertools import takewhile

import msgspec

from raycons.lab.checking.nodes.faults import Faults


def formerly_named_tuple[Class: type](struct: Class) -> Class:
    """Let a msgspec struct load the pickles of a named tuple, which pass the fields to `__new__`.

    Calling a struct's class bypasses `__new__`, so this neither recurses nor costs any time.
    """
    type.__setattr__(struct, "__new__", staticmethod(lambda kind, *fields: kind(*fields)))
    return struct


@formerly_named_tuple
class Message(msgspec.Struct, frozen=True, gc=False, cache_hash=True):
    """The name of a message, which stays valid when unrelated steps are removed."""

    sender: str
    to: str
    kind: str
    cause: int  # the id of the step that sent it
    number: int  # among the messages of that step with this receiver and kind

    @property
    def route(self) -> tuple[str, str, str]:
        return self.sender, self.to, self.kind


class Links:
    """Tracks the messages between each two members, for a model that rules out a network fault."""

    def __init__(self, faults: Faults) -> None:
        self._faults = faults
        self.undelivered: dict[Message, None] = {}  # in the order they were sent
        self.lost: dict[Message, None] = {}  # by members that stay down
        self._sent: dict[tuple[str, str], list[Message]] = {}
        self._positions: dict[Message, int] = {}  # in those lists
        self._latest: dict[tuple[str, str], int] = {}  # the position of the last delivery

    def send(self, message: Message) -> None:
        sent = self._sent.setdefault((message.sender, message.to), [])
        self._positions[message], self.undelivered[message] = len(sent), None
        sent.append(message)

    def deliver(self, message: Message) -> None:
        self.undelivered.pop(message, None)
        self._latest[message.sender, message.to] = self._positions[message]

    def losable(self, sender: str, to: str) -> list[Message]:
        """The messages at the end of a link, after the last one that has arrived."""
        sent = self._sent.get((sender, to), [])
        return [*takewhile(self.undelivered.__contains__, reversed(sent))][::-1]

    def lose(self, sender: str, to: str, count: int) -> int:
        """Lose up to so many of a link's last messages, and return their number."""
        for message in (messages := self.losable(sender, to)[-count:]):
            self._sent[sender, to].pop()
            self.lost[message] = self.undelivered.pop(message)
        return len(messages)

    def ahead_of(self, message: Message) -> list[Message]:
        """The messages that must arrive first."""
        if self._faults.loss or self._faults.reordering:
            return []
        link = message.sender, message.to
        return self._sent[link][self._latest.get(link, -1) + 1 : self._positions[message]]

    def allows(self, message: Message) -> bool:
        """Whether the message can arrive now."""
        if message in self.lost or not (self._faults.duplicates or message in self.undelivered):
            return False
        gap = self._positions[message] - self._latest.get((message.sender, message.to), -1)
        return self._faults.reordering or (gap >= 0 and (gap <= 1 or self._faults.loss))
