"""Nodes that are fast, wrong, stuck or incomplete, each in one way."""

import runpy
from typing import Any

from raycons.lab import Node
from tests.docs.pages import ROOT

EXAMPLES = ROOT / "examples/protocols"


def example(file: str, name: str) -> Any:
    return runpy.run_path(str(EXAMPLES / file))[name]


class Primary(Node):
    """m1 serves everything, and nobody replaces it."""

    def on_start(self) -> None:
        self.values: dict[str, str] = {}
        self.leader = "m1"
        self.announce("leader" if self.name == "m1" else "follower", 1)

    def on_request(self, request: Any) -> None:
        if self.name == self.leader:
            self.serve(request)
        else:
            self.refuse(request)

    def serve(self, request: Any) -> None:
        self.set_timer("answer", 0.02, request=request, result=request.apply(self.values))

    def on_answer(self, request: Any, result: Any) -> None:
        self.reply(request, result)


class StaleReads(Primary):
    """Each backup answers reads from its empty store."""

    def on_request(self, request: Any) -> None:
        if request.op == "get":
            self.serve(request)
        else:
            super().on_request(request)


class LosesWrites(Primary):
    """m2 takes over without the data. Until then, it forwards requests and never resends them."""

    def on_start(self) -> None:
        super().on_start()
        self.set_timer("beat" if self.name == "m1" else "timeout", 0.0 if self.name == "m1" else 1)

    def on_beat(self) -> None:
        self.send(self.peers, "alive")
        self.set_timer("beat", 0.02)

    def on_alive(self, sender: str) -> None:
        self.set_timer("timeout", 0.2)

    def on_timeout(self) -> None:
        self.leader = "m2"
        self.announce("leader" if self.name == "m2" else "follower", 2)

    def on_request(self, request: Any) -> None:
        self.send(self.leader, "forward", request=request)

    def on_forward(self, sender: str, request: Any) -> None:
        self.serve(request)


class WriteOnly(Primary):
    operations = ("put",)


class Silent(Node):
    def on_request(self, request: Any) -> None:
        pass


class WithoutClients(Node):
    pass


class Quorum(Node):
    """Any member acknowledges a write after one round trip to a majority, and `wait_s` more."""

    operations = ("put",)
    wait_s = 0.0

    def on_start(self) -> None:
        self.votes: dict[Any, int] = {}

    def on_request(self, request: Any) -> None:
        self.votes[request] = 1
        self.send(self.peers, "store", request=request)

    def on_store(self, sender: str, request: Any) -> None:
        self.send(sender, "stored", request=request)

    def on_stored(self, sender: str, request: Any) -> None:
        self.votes[request] += 1
        if self.votes[request] == self.majority:
            self.set_timer("answer", self.wait_s, request=request)

    def on_answer(self, request: Any) -> None:
        self.reply(request)


class BackupReplies(Node):
    """m1 passes each write to m2, which answers."""

    operations = ("put",)

    def on_start(self) -> None:
        self.announce("leader" if self.name == "m1" else "follower")

    def on_request(self, request: Any) -> None:
        if self.name == "m1":
            self.send("m2", "execute", request=request)
        else:
            self.refuse(request)

    def on_execute(self, sender: str, request: Any) -> None:
        self.reply(request)


class SlowHotKey(Node):
    """A write takes 100 ms for the hot key, and 10 ms for any other."""

    operations = ("put",)

    def on_request(self, request: Any) -> None:
        self.set_timer("answer", 0.1 if request.key == "hot" else 0.01, request=request)

    def on_answer(self, request: Any) -> None:
        self.reply(request)
