"""The base class of a user's own protocol."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar

from raycons.lab.nodes.request import OPERATIONS, Request

if TYPE_CHECKING:
    from raycons.lab.nodes.host import Host


class Node:
    """One member of your own protocol. Pass the subclass to `check` or `Experiment`.

    Define `on_request(request)` for clients, `on_<kind>(sender, **fields)` for each message, and
    `on_<name>(**fields)` for each timer. Handlers run one at a time, and must not block or do I/O.
    A crash loses the timers, and every field that is not `persistent`. Each node starts with its
    own copy of the mutable containers in the class body. Create other mutable objects in
    `on_start`. To state what the protocol assumes, set `faults = Faults(...)` in the class body.
    """

    operations: ClassVar[Sequence[str]] = OPERATIONS
    """What clients may request. A register that cannot append sets it to `("get", "put")`."""
    replicas: ClassVar[int | None] = None
    """The default number of members, for a protocol that needs a particular one."""

    name: str
    """This member's name, such as "m1"."""
    members: list[str]
    """The names of all members, in the same order everywhere."""
    peers: list[str]
    """The names of the other members."""
    majority: int
    """The size of the smallest majority of `members`."""
    now: float
    """The time in seconds. Use it instead of the `time` module, so that a run can be replayed."""
    random: Random
    """A seeded generator. Use it instead of the `random` module, for the same reason."""

    _host: Host

    def on_start(self) -> None:
        """Called at the first start and after each crash, with the persistent fields recovered."""

    def send(self, to: str | Iterable[str], kind: str, /, **fields: Any) -> None:
        """Call `on_<kind>(sender, **fields)` at one or more members, with a copy of the fields.

        A message can arrive late, out of order, twice or never, even if a node sends it to itself.
        `Faults` can rule that out for `check`.
        """
        self._host.send(to, kind, fields)

    def set_timer(self, name: str, seconds: float, **fields: Any) -> None:
        """Call `on_<name>(**fields)` once, after at least this time, with a copy of the fields.

        It replaces a timer with the same name and fields, so each slot or peer can have its own.
        """
        self._host.set_timer(name, seconds, fields)

    def cancel_timer(self, name: str, **fields: Any) -> None:
        """Cancel the timers with this name, or only those that have these fields."""
        self._host.cancel_timer(name, fields)

    def reply(self, request: Request, result: Any = None) -> None:
        """Answer a client. Any member may answer, and only the first answer counts.

        The result of a get is the value, or None if the key is absent. That of a write is ignored.
        """
        self._host.answer(request, result, refused=False)

    def refuse(self, request: Request) -> None:
        """Promise that a request will never take effect. The client then tries another member."""
        self._host.answer(request, None, refused=True)

    def decide(self, slot: Any, value: Any) -> None:
        """Claim that no member ever decides another value for this slot, such as a log index."""
        self._host.decide(slot, value)

    def announce(self, role: str, term: Any = 0) -> None:
        """Report a role, such as "leader", "candidate" or "follower", and its term or ballot.

        This is optional. An experiment uses it for `leader`, `elections()` and its picture.
        Its clients follow the announced leader; otherwise they wait `client_timeout` at a silent
        member. "LEADER" means the same as "leader".
        """
        self._host.announce(role, term)
