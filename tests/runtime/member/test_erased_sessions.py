"""An erased tombstone ends older CASPaxos sessions, but fails no write in a healthy cluster."""

from typing import Any

import pytest

from raycons.consensus.paxos.caspaxos.messages import Accept, Accepted
from raycons.runtime.member.protocol import RefusalCode
from raycons.runtime.state_machines.kv import commands
from tests.runtime.client.driver import FAR, Driver
from tests.runtime.member.register_group import CLIENT, Group

STEP_S = 0.05
OLD_SESSION = 2**40


class Client(Driver):
    """The client's core at a group, whose answers take `delay_s`."""

    def __init__(self, group: Group) -> None:
        super().__init__(now=group.now)
        self.group, self.delay_s = group, 0.0
        self._answers: list[tuple[float, int, Any]] = []
        self.connect(*group.members)
        for member in group.members.values():
            member.engine.client_connected(CLIENT)

    def run(self, seconds: float) -> None:
        group = self.group
        for _ in range(round(seconds / STEP_S)):
            for id, message in self.tick(after=STEP_S):
                group.members[id].engine.handle_client(CLIENT, message, group.now)
            group.pass_time(STEP_S)
            for id, member in group.members.items():
                self._answers += [(self.now + self.delay_s, id, each) for each in member.told]
                member.told.clear()
            while self._answers and self._answers[0][0] <= self.now:
                self.receive(*self._answers.pop(0)[1:])


@pytest.mark.parametrize("trouble", ["slow answers", "slow acceptors", "slow proposals"])
def test_a_burst_of_puts_succeeds_after_an_unrelated_delete(trouble: str) -> None:
    client = Client(group := Group())
    client.put("old")
    client.core.submit(commands.Delete(b"old"), FAR, lambda _: None)
    client.run(4.0)
    assert group.members[1].engine.acceptor.registers.get(b"old") is None

    # The client repeats its frames at other members, whose proposals then compete.
    if trouble == "slow answers":
        client.delay_s = 1.5
    else:
        kind = Accepted if trouble == "slow acceptors" else Accept
        group.loses = lambda sender, to, message: isinstance(message, kind)
    names = [f"k{number}" for number in range(6)]
    for name in names:
        client.put(name, value=name.encode())
        client.run(0.2)
    client.run(1.0)
    client.delay_s, group.loses = 0.0, lambda *_: False
    client.run(8.0)
    assert {type(client.results.get(name)) for name in names} == {commands.PutDone}
    assert [group.get(1, name.encode()) for name in names] == [name.encode() for name in names]


@pytest.mark.parametrize(
    ("session", "code"),
    [(OLD_SESSION, RefusalCode.UNAVAILABLE), (2 * OLD_SESSION, RefusalCode.LEADERSHIP_LOST)],
)
def test_an_abandoned_change_is_harmless_only_if_it_refused_the_write(
    session: int, code: RefusalCode
) -> None:
    group = Group()
    group.do(1, commands.Put(b"old", b""), commands.Delete(b"old"), session=OLD_SESSION)
    group.pass_time(3.0)
    group.loses = lambda sender, to, message: isinstance(message, Accepted)
    assert group.do(1, commands.Put(b"new", b""), session=session, number=2) is None
    group.pass_time(5.0)
    assert group.members[1].told[-1].code is code
