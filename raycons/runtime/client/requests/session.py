"""The client's session: its open command numbers, and when to renew it."""

import itertools

from raycons.runtime.state_machines.sessions.commands import SessionOpened


class Session:
    """The client's part of a session; the other part is in the group's replicated state.

    `acknowledged` allows the group to forget the answers to all lower numbers. It must not pass a
    number that the client may retry: if the group has forgotten the answer, the client cannot learn
    whether the command took effect. A number whose callers have all stopped waiting counts as
    answered. Otherwise one cancelled call would keep every later answer in the group's memory.

    Threads that send by themselves take numbers, too, and can be interrupted. So one call of C code
    reads or changes `open`, which neither another thread nor a signal can divide.
    """

    def __init__(self, opened: SessionOpened, now: float) -> None:
        self.id = opened.session
        self.ended = False  # the group no longer has this session
        self.open: dict[object, int] = {}  # the number of each command that may be sent again
        self._ttl_s = opened.ttl_s
        self._numbers = itertools.count(1)
        self._last = 0  # a number that was taken: the newest, unless two threads took one at once
        self.refreshed(now)

    @property
    def acknowledged(self) -> int:
        """All lower numbers are finished."""
        return min(self.open.values(), default=self._last + 1)

    def take_number(self, command: object) -> int:
        """The number of a new command."""
        while (number := self.open.get(command)) is None:
            self.open.update(zip((command,), self._numbers))  # noqa: B905 - takes one number
        self._last = number
        return number

    def finish(self, command: object) -> None:
        """The command was answered or cancelled, and will not be retried."""
        self.open.pop(command, None)

    def refreshed(self, now: float) -> None:
        """The group carried out a command of this session."""
        self.keep_alive_due = now + self._ttl_s / 3  # early enough for two more attempts
