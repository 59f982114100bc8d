"""A CASPaxos group with stores in memory and a simulated network."""

from collections.abc import Callable
from random import Random
from typing import Any

import msgspec

from raycons.config import RegisterSettings
from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.paxos.caspaxos.messages import Bundle
from raycons.consensus.shapes import Majorities, Shape
from raycons.runtime.member.caspaxos.engine import RegisterEngine
from raycons.runtime.member.caspaxos.register_storage import bootstrap
from raycons.runtime.member.protocol import (
    AddLearner,
    Answer,
    ChangeMembership,
    MembershipChanged,
    Read,
    ReserveId,
    Submit,
)
from raycons.runtime.state_machines.kv import commands
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.state_machines.sessions import commands as sessions
from raycons.runtime.store.memory import MemoryStore

GROUP, CLIENT = 0, 9
MAJORITIES = Majorities()
encode = msgspec.msgpack.encode


class Member:
    """An engine with its store, and what it asked of the world."""

    def __init__(self, id: int, configuration: Configuration) -> None:
        self.id = id
        self.random = Random(id)  # outlives restarts, so each process draws another nonce
        self.store = MemoryStore()
        bootstrap(self.store, GROUP, id, 100 + id, configuration)
        self.sent: list[tuple[int, Any]] = []
        self.told: list[Any] = []
        self.asked_sync = 0
        self.open(0.0)

    def open(self, now: float) -> None:
        """Start over what the store holds."""
        self.sent, self.asked_sync = [], 0
        self.engine = RegisterEngine(
            group=GROUP,
            store=self.store,
            ports=self,
            key_value=KeyValueSettings(),
            registers=RegisterSettings(collect_after_s=1.0),
            random=self.random,
            now=now,
        )

    @property
    def has_more_work(self) -> bool:
        """Whether it has left large values for its next turn."""
        return self.engine.next_deadline() == 0.0 < self.engine.config_manager.next_deadline()

    def send(self, to: int, message: Any) -> None:
        self.sent.append((to, message))

    def respond(self, client: int, message: Any) -> None:
        self.told.append(message)

    def buffered_bytes(self, client: int) -> int:
        return 0

    def is_connected(self, client: int) -> bool:
        return True

    def flush(self) -> None:
        pass

    def flush_and_yield(self) -> None:
        pass

    def sync(self, number: int) -> None:
        self.asked_sync = number

    def event(self, name: str, fields: dict[str, Any]) -> None:
        pass


class Group:
    """Members whose messages arrive at once, and whose disks are done at once, if asked to."""

    def __init__(self, size: int = 3, shape: Shape = MAJORITIES) -> None:
        peers = tuple(Peer(id, 100 + id, Role.VOTER) for id in range(1, size + 1))
        self.founders = Configuration(peers, size + 1, shape=shape)
        self.members = {id: Member(id, self.founders) for id in range(1, size + 1)}
        self.now = 0.0
        self.down: set[int] = set()
        self.loses: Callable[[int, int, Any], bool] = _nothing  # sender, receiver, message
        self.requests = 0

    def settle(self) -> None:
        """Deliver everything, and finish every sync, until nothing is left."""
        for _ in range(1000):
            busy = False
            for id, member in self.members.items():
                sent, member.sent = member.sent, []
                for to, message in sent:
                    if to in self.members and not {id, to} & self.down:
                        busy = True
                        self._deliver(id, to, message)
                if member.asked_sync:
                    busy = True
                    number, member.asked_sync = member.asked_sync, 0
                    member.engine.durable(number, self.now)
                    member.engine.end_of_turn(self.now)
                if id not in self.down and member.has_more_work:
                    busy = True
                    member.engine.tick(self.now)
                    member.engine.end_of_turn(self.now)
            if not busy:
                return
        raise AssertionError("they never come to rest")

    def _deliver(self, sender: int, to: int, bundle: Bundle) -> None:
        left = [one for one in bundle.messages if not self.loses(sender, to, one)]
        if left:
            self.members[to].engine.receive(sender, Bundle(tuple(left)), self.now)
            self.members[to].engine.end_of_turn(self.now)

    def pass_time(self, seconds: float) -> None:
        """Let timers fire for a while."""
        for _ in range(int(seconds / 0.05)):
            self.now += 0.05
            for id, member in self.members.items():
                if id not in self.down:
                    member.engine.tick(self.now)
                    member.engine.end_of_turn(self.now)
            self.settle()

    def ask(self, id: int, message: Any) -> Any:
        """What the member tells its client."""
        member = self.members[id]
        member.told.clear()
        member.engine.handle_client(CLIENT, message, self.now)
        member.engine.end_of_turn(self.now)
        self.settle()
        return member.told[-1] if member.told else None

    def do(self, id: int, *operations: Any, session: int = 2**40, number: int = 1) -> Any:
        """The results of a frame of operations."""
        self.requests += 1
        body = msgspec.Raw(encode(operations))
        command = encode(sessions.Execute(session, number, number, body))
        return results(self.ask(id, Submit(self.requests, 0, command)))

    def get(self, id: int, key: bytes) -> bytes | None:
        """The value of a key."""
        self.requests += 1
        answer = self.ask(id, Read(self.requests, 0, 0, encode((commands.Range(key),))))
        if answer is None:  # it differs among the members that answered
            self.pass_time(1.0)
            answer = self.members[id].told[-1]
        [found] = msgspec.msgpack.decode(answer.body, type=commands.Results)
        assert isinstance(found, commands.RangeDone)
        return found.pairs[0].value if found.pairs else None

    def manage(self, id: int, action: Any) -> Any:
        """What becomes of a change of members."""
        self.requests += 1
        based_on = self.members[id].engine.config_manager.epoch
        return self.ask(id, ChangeMembership(self.requests, based_on, action))

    def join(self, through: int, replaces: int = 0) -> int:
        """Add a voter."""
        reserved = self.manage(through, ReserveId())
        assert isinstance(reserved, MembershipChanged)
        id = reserved.value
        self.members[id] = Member(id, Configuration((), 0))
        added = self.manage(through, AddLearner(id, 100 + id, "host", True, replaces))
        assert isinstance(added, MembershipChanged)
        self.pass_time(1.0)
        return id


def results(answer: Any) -> Any:
    """The results inside an answer; another message as it is."""
    if not isinstance(answer, Answer):
        return answer
    done = msgspec.msgpack.decode(answer.body, type=sessions.SessionAnswer)
    if not isinstance(done, sessions.Executed):
        return done
    return msgspec.msgpack.decode(bytes(done.body), type=commands.Results)


def _nothing(sender: int, to: int, message: Any) -> bool:
    return False
