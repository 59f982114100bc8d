"""The work of all members for one blocking call, counted in calls of functions."""

import msgspec
import pytest

from raycons.runtime.member.protocol import Submit
from raycons.runtime.state_machines.kv import KeyValueMachine, commands
from raycons.runtime.state_machines.sessions.commands import Execute, OpenSession, SessionAnswer
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.store.contract import DELETE
from tests.runtime.member import harness, register_group
from tests.work import counted_calls

encode = msgspec.msgpack.encode
ROUNDS = 20


@pytest.mark.parametrize(("clients", "bound"), [(1, 1070), (16, 232)])
def test_a_put_costs_three_members_few_calls(
    monkeypatch: pytest.MonkeyPatch, clients: int, bound: int
) -> None:
    monkeypatch.setattr(
        harness.Node, "_make_machine", lambda _, state: SessionTable(KeyValueMachine(state), state)
    )
    world = harness.World()
    world.run(2)
    leader = world.leader()
    opening = [world.submit(leader, encode(OpenSession(b"%16d" % n, 60.0))) for n in range(clients)]
    world.run(0.1)
    answers = [world.answers()[request] for request in opening]
    sessions = [msgspec.msgpack.decode(each, type=SessionAnswer).session for each in answers]
    engine, body = world.nodes[leader].engine, msgspec.Raw(encode([commands.Put(b"key", b"value")]))
    world.responses.clear()
    with counted_calls() as calls:
        for number in range(1, ROUNDS + 1):
            for session in sessions:  # they arrive in one turn
                request = Submit(number, 0, encode(Execute(session, number, number, body)))
                engine.handle_client(session, request, world.now)
            engine.end_of_turn(world.now)
            world.run(0.005)
        world.run(0.1)
    assert len(world.responses) == ROUNDS * clients
    assert calls.count / ROUNDS / clients <= bound
    world.run(1)
    written = [it for batch in world.nodes[leader].store.batches for it in batch.operations]
    tombstones = sum(action == DELETE for action, *_ in written)
    assert tombstones <= clients, "an answer that is acknowledged at once never reaches the store"


@pytest.mark.parametrize("sessions", [1, 20])
def test_a_put_of_caspaxos_costs_few_calls_however_many_clients_wrote_the_key(
    sessions: int,
) -> None:
    group = register_group.Group()
    puts = [commands.Put(b"key %d" % number, b"value") for number in range(64)]
    for session in range(1, sessions + 1):
        group.do(1, *puts, session=session)
    with counted_calls() as calls:
        results = group.do(1, *puts, session=sessions, number=2)
    assert [type(result) for result in results] == [commands.PutDone] * len(puts)
    assert calls.count / len(puts) <= 210
