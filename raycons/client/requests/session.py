"""The client's session: its open command numbers, and when to renew it."""

from __future__ import annotations

from raycons.machines.sessions import SessionOpened


class Session:
    """The client's part of a session; the other part is in the group's replicated state.

    `acknowledged` allows the group to forget the answers to all lower numbers. It must not pass a
    number that the client may retry: if the group has forgotten the answer, the client cannot learn
    whether the command took effect. A number whose callers have all stopped waiting counts as
    answered. Otherwise one cancelled call would keep every later answer in the group's memory.
    """

    def __init__(self, opened: SessionOpened, now: float) -> None:
        self.id = opened.session
        self.acknowledged = 1  # the lowest number that is not finished
        self.ended = False  # the group no longer has this session
        self._ttl_s = opened.ttl_s
        self._next = 1
        self._finished: set[int] = set()  # numbers above `acknowledged`
        self._refreshed = now

    def take_number(self) -> int:
        """The number of a new command."""
        number = self._next
        self._next += 1
        return number

    def finish(self, number: int) -> None:
        """`number` was answered or cancelled, and will not be retried."""
        if number != self.acknowledged:
            self._finished.add(number)
            return
        self.acknowledged += 1
        while self.acknowledged in self._finished:
            self._finished.remove(self.acknowledged)
            self.acknowledged += 1

    def refreshed(self, now: float) -> None:
        """The group carried out a command of this session."""
        self._refreshed = now

    @property
    def keep_alive_due(self) -> float:
        """When to renew an idle session, early enough for two more attempts."""
        return self._refreshed + self._ttl_s / 3
