"""Drives a ClientCore step by step: events, the messages that it sends, and answers of members."""

from dataclasses import dataclass, field
from random import Random
from typing import Any

import msgspec

from raycons.runtime.client.requests.calls import PendingOperation
from raycons.runtime.client.requests.core import (
    ClientCore,
    DiscoverMembers,
    KeepConnected,
    Output,
)
from raycons.runtime.client.requests.follower_reads import StalenessBound
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.member.protocol import (
    Answer,
    GetStatus,
    LeaderHint,
    Read,
    ReadLevel,
    RefusalCode,
    Refused,
    Submit,
)
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.sessions import commands as sessions

encode = msgspec.msgpack.encode
SESSION = 77
FAR = 1e6


@dataclass
class Driver:
    """The core under test, connected to members as a test says."""

    settings: ClientSettings = field(default_factory=ClientSettings)
    now: float = 100.0
    seed: int = 1
    home: str | None = None

    def __post_init__(self) -> None:
        self.core = ClientCore(Random(self.seed), self.settings, self.now, home=self.home)
        self.results: dict[str, Any] = {}
        self.known: list[Any] = []
        self.probes: list[tuple[int, Any]] = []  # not among the messages that `turn` returns
        self.searches: list[float] = []  # when the core asked for one

    # events

    def put(self, name: str, deadline: float = FAR, value: bytes = b"v") -> PendingOperation:
        def done(result: Any) -> None:
            assert name not in self.results, "an operation ends once"
            self.results[name] = result

        return self.core.submit(commands.Put(name.encode(), value), deadline, done)

    def get(
        self,
        name: str,
        deadline: float = FAR,
        level: ReadLevel | StalenessBound = ReadLevel.LINEARIZABLE,
    ) -> PendingOperation:
        def done(result: Any) -> None:
            assert name not in self.results, "an operation ends once"
            self.results[name] = result

        return self.core.read(commands.Range(name.encode()), level, deadline, done)

    def turn(self) -> list[tuple[int, Any]]:
        """Ends the turn; gives what was sent, as (member, message)."""
        return self._carried_out(self.core.end_of_turn(self.now))

    def frame_of(self, pending: PendingOperation) -> list[tuple[int, Any]]:
        """Sends a frame of those that wait with `pending`; gives what was sent."""
        return self._carried_out(self.core.send_frame(pending, self.now))

    def _carried_out(self, outputs: list[Output]) -> list[tuple[int, Any]]:
        sent = []
        for output in outputs:
            if isinstance(output, KeepConnected):
                self.known.append(output.addresses)
            elif isinstance(output, DiscoverMembers):
                self.searches.append(self.now)
            elif isinstance(output.message, GetStatus) and output.message.probe:
                self.probes.append((output.member, output.message))
            else:
                sent.append((output.member, output.message))
        return sent

    def tick(self, after: float = 0.0) -> list[tuple[int, Any]]:
        self.now += after
        self.core.tick(self.now)
        return self.turn()

    def receive(self, member: int, message: Any) -> None:
        self.core.received(member, message, self.now)

    def lead(
        self,
        member: int,
        term: int = 1,
        by: int | None = None,
        version: int = VERSION,
        hosts: bool = False,
    ) -> None:
        """`hosts`: each member is on a host of its own."""
        addresses = tuple((id, f"host-{id}" if hosts else "host", id) for id in (1, 2, 3))
        self.receive(by or member, LeaderHint(term, member, addresses, version))

    def connect(self, *members: int) -> None:
        for member in members:
            self.core.connected(member, self.now)

    def lose(self, member: int) -> None:
        self.core.lost(member, self.now)

    def refuse(
        self, member: int, request: Any, code: RefusalCode, leader: int = 0, message: str = ""
    ) -> None:
        self.receive(member, Refused(request.request, code, leader, message))

    def answer(self, member: int, message: Any) -> None:
        """As a leader with an empty store would."""
        if isinstance(message, Read):
            results = tuple(commands.RangeDone(9, (), 0, False) for _ in queries(message))
            self.receive(member, Answer(message.request, encode(results), 0.5))
            return
        match command(message):
            case sessions.OpenSession(_, ttl_s):
                self.reply(member, message, sessions.SessionOpened(SESSION, ttl_s))
            case sessions.Execute(_, number, _, _):
                results = tuple(commands.PutDone(number) for _ in operations(message))
                body = msgspec.Raw(encode(results))
                self.reply(member, message, sessions.Executed(body))
            case _:
                self.reply(member, message, sessions.SessionOk())

    def reply(self, member: int, message: Any, answer: Any) -> None:
        self.receive(member, Answer(message.request, encode(answer)))

    # shortcuts

    def open(self, version: int = VERSION) -> None:
        """Connected to 1, 2 and 3, of which 1 leads in term 1, with a session."""
        self.connect(1, 2, 3)
        self.lead(1, version=version)
        opener = self.put("opener")
        [(member, message)] = self.turn()
        self.answer(member, message)
        [(member, message)] = self.turn()
        self.answer(member, message)
        assert opener.done is None
        self.results.clear()


def command(message: Submit) -> Any:
    return msgspec.msgpack.decode(message.payload, type=sessions.SessionCommand)


def operations(message: Submit) -> commands.Operations:
    return msgspec.msgpack.decode(command(message).body, type=commands.Operations)


def queries(message: Read) -> commands.Queries:
    return msgspec.msgpack.decode(message.payload, type=commands.Queries)
