"""A replica with many clients asks the leader about only a sample of their probes."""

from typing import Any

import pytest

from raycons.consensus.messages import ReadIndex
from raycons.runtime.member.protocol import GetStatus, StatusReply
from raycons.runtime.member.serving.probes import MANY_CLIENTS, VALID_S
from tests.runtime.member.test_replica_batching import REPLICA, Group

GAP_S = 0.01


class Probed(Group):
    def __init__(self, clients: int) -> None:
        super().__init__()
        self.times_s: list[float] = []
        self._sent_at: list[float] = []
        self.node.respond = self._respond
        for client in range(clients):
            self.engine.client_connected(client)

    def _respond(self, client: int, message: Any) -> None:
        if type(message) is StatusReply:
            self.times_s.append(self.world.now - self._sent_at[message.request])

    def probe(self, count: int) -> None:
        for _ in range(count):
            self._sent_at.append(self.world.now)
            self.world.client(REPLICA, GetStatus(len(self._sent_at) - 1, probe=True))
            self.world.run(GAP_S)


@pytest.mark.parametrize(("clients", "questions"), [(MANY_CLIENTS - 1, 40), (MANY_CLIENTS, 2)])
def test_every_probe_takes_as_long_as_a_read(clients: int, questions: int) -> None:
    group, sent = Probed(clients), []
    group.world.loses = lambda message: bool(sent.append(type(message)))
    group.probe(40)
    assert sent.count(ReadIndex) == questions
    assert group.times_s == pytest.approx([4 * group.world.delay_s] * 40)


def test_a_replica_that_cannot_ask_the_leader_stops_replying() -> None:
    group = Probed(MANY_CLIENTS)
    group.probe(1)
    group.world.loses = lambda message: type(message) is ReadIndex
    group.probe(100)
    assert 1 < len(group.times_s) <= 1 + VALID_S / GAP_S
