"""Commands that reach the leader together share an entry, and each keeps its own answer."""

from typing import Any

import msgspec
import pytest

from raycons.runtime.member.protocol import Answer, RefusalCode, Refused, Submit
from raycons.runtime.member.serving.gathering import MAX_COMMANDS, SMALL_BYTES, in_entries
from raycons.runtime.member.serving.linger import HIGH_LOAD, LOW_LOAD, MAX_WAIT_S
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.kv.commands import Delete, Failed, Put, PutDone
from raycons.runtime.state_machines.kv.formats import AnyResults
from raycons.runtime.state_machines.kv.queues.messages import MAX_ITEMS, Enqueue
from raycons.runtime.state_machines.sessions.commands import (
    Execute,
    Executed,
    InvalidCommand,
    OpenSession,
    SessionAnswer,
    SessionTableFull,
    UnknownSession,
    encode_shared,
    split_answer,
)
from raycons.runtime.state_machines.sessions.table import SessionTable
from tests.runtime.member import harness
from tests.runtime.state_machines.dict_state import DictState

encode = msgspec.msgpack.encode
PUT = Put(b"key", b"value")


def execute(session: int, *operations: Any, number: int = 1) -> bytes:
    return encode(Execute(session, number, number, msgspec.Raw(encode(operations))))


def results(body: bytes) -> Any:
    answer = msgspec.msgpack.decode(body, type=SessionAnswer)
    if type(answer) is Executed:
        return msgspec.msgpack.decode(answer.body, type=AnyResults)
    return answer


def grouped(*arrivals: tuple[int, bytes]) -> list[list[int]]:
    """The places of these commands of clients, entry by entry."""
    submits = [(client, Submit(at, 0, data)) for at, (client, data) in enumerate(arrivals)]
    return [[message.request for _, message in entry] for entry in in_entries(submits)]


@pytest.mark.parametrize(
    "payload",
    [
        execute(2, Delete(b"key")),
        execute(2, Put(b"key", bytes(SMALL_BYTES))),
        execute(2, Enqueue(b"queue", (b"",) * 100)),
        execute(2, "no operation"),
        execute(2),
        execute(2, PUT) + b"more",
        encode(OpenSession(bytes(16), 60.0)),
    ],
    ids=["delete", "large", "many items", "malformed", "empty", "trailing bytes", "no execute"],
)
def test_a_command_that_could_harm_others_has_its_own_entry(payload: bytes) -> None:
    assert grouped((1, execute(1, PUT)), (2, payload), (3, execute(3, PUT))) == [[1], [0, 2]]


def test_the_commands_of_a_connection_keep_their_order() -> None:
    later = execute(1, Delete(b"key"), number=2)
    assert grouped((1, execute(1, PUT)), (2, execute(2, PUT)), (1, later)) == [[0, 1], [2]]


def test_an_entry_has_a_session_once_and_a_limited_number() -> None:
    assert grouped((1, execute(1, PUT)), (2, execute(1, PUT))) == [[0], [1]]
    crowd = [(id, execute(id, PUT)) for id in range(MAX_COMMANDS + 2)]
    assert [*map(len, grouped(*crowd))] == [MAX_COMMANDS, 2]


class Table:
    """A session table with the sessions 1 to 3."""

    def __init__(self) -> None:
        self.state, self.index = DictState(), 0
        self.restart()
        for number in range(3):
            self.apply(encode(OpenSession(b"%16d" % number, 60.0)))

    def restart(self) -> None:
        self.table = SessionTable(KeyValueMachine(self.state), self.state)
        self.table.load()

    def apply(self, data: bytes, version: int = 6) -> bytes:
        self.index += 1
        return self.table.apply(Command(self.index, 1, self.index, version, data))

    def shared(self, *commands: bytes, version: int = 6) -> list[Any]:
        answer = self.apply(encode_shared(commands), version)
        return [*map(results, split_answer(answer, len(commands)))]


def test_each_command_of_an_entry_takes_effect_once() -> None:
    table = Table()
    table.apply(execute(2, PUT))
    commands = execute(1, PUT, PUT), execute(2, PUT), execute(9, PUT), execute(3, PUT)
    expected = [(PutDone(2), PutDone(3)), (PutDone(1),), UnknownSession(9), (PutDone(4),)]
    assert table.shared(*commands) == expected
    table.restart()
    assert table.shared(*commands) == expected
    assert [results(table.apply(each)) for each in commands] == expected
    assert table.table.revision == 4


def test_a_refused_operation_fails_alone() -> None:
    [(refused,), done] = Table().shared(execute(1, Put(b"", b"")), execute(2, PUT))
    assert (type(refused), done) == (Failed, (PutDone(1),))


def test_a_command_beyond_the_work_of_an_entry_can_be_sent_again() -> None:
    table = Table()
    table.apply(execute(3, PUT))
    many = [Enqueue(b"", (b"",) * MAX_ITEMS)] * 10
    _, left = table.shared(execute(1, *many), execute(2, PUT))
    assert type(left) is SessionTableFull
    assert results(table.apply(execute(2, PUT))) == (PutDone(2),)


@pytest.mark.parametrize(("second", "version"), [(1, 6), (2, 5)], ids=["same session", "format 5"])
def test_an_invalid_shared_entry_changes_nothing(second: int, version: int) -> None:
    table = Table()
    answers = table.shared(execute(1, PUT), execute(second, PUT), version=version)
    assert [*map(type, answers)] == [InvalidCommand] * 2
    assert table.table.revision == 0


class Group:
    """Three members, and clients with a session each."""

    def __init__(self, version: int = 6, clients: int = 3) -> None:
        self.world = world = harness.World(founded=False, handled=dict.fromkeys((1, 2, 3), version))
        configuration = msgspec.structs.replace(world.configuration, version=version)
        for id in (1, 2, 3):
            store = harness.RecordingStore()
            harness.bootstrap(store, harness.GROUP, id, 100 + id, configuration)
            world.open(id, store)
        world.run(2)
        self.node = world.nodes[world.leader()]
        opening = [
            world.submit(self.node.id, encode(OpenSession(b"%16d" % n, 60.0)))
            for n in range(clients)
        ]
        world.run(0.1)
        self.sessions = [results(world.answers()[request]).session for request in opening]
        self.first_index = self.node.engine.replica.log.last_index
        world.responses.clear()

    def arrive(self, client: int, operation: Any = PUT) -> bool:
        message = Submit(client, 0, execute(self.sessions[client], operation))
        return self.node.engine.handle_client(client, message, self.world.now)

    def end_turn(self) -> None:
        self.node.engine.end_of_turn(self.world.now)

    def replies(self, kind: type) -> list[Any]:
        return [message for _, message in self.world.responses if type(message) is kind]

    @property
    def entries(self) -> int:
        return self.node.engine.replica.log.last_index - self.first_index


@pytest.fixture
def _real_machines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        harness.Node, "_make_machine", lambda _, state: SessionTable(KeyValueMachine(state), state)
    )


@pytest.mark.usefixtures("_real_machines")
@pytest.mark.parametrize(("version", "entries"), [(6, 1), (5, 3)])
def test_a_turn_has_one_entry_once_all_members_can_read_it(version: int, entries: int) -> None:
    group = Group(version)
    assert all(group.arrive(client) for client in range(3))
    group.end_turn()
    group.world.run(0.1)
    answers = {each.request: results(each.body) for each in group.replies(Answer)}
    assert answers == {client: (PutDone(client + 1),) for client in range(3)}
    assert group.entries == entries


@pytest.mark.usefixtures("_real_machines")
@pytest.mark.parametrize("stalled", [False, True], ids=["until the sync", "until the commit"])
def test_commands_gather_while_the_leader_syncs(stalled: bool) -> None:
    group = Group()
    group.node.disk_stalled = stalled
    group.world.delay_s = 0.001 if stalled else 0.02
    assert group.arrive(0)
    group.end_turn()
    assert [group.arrive(1), group.arrive(2)] == [False, False]
    group.world.run(0.005)
    assert group.entries == 2
    group.world.run(0.1)
    assert len(group.replies(Answer)) == 3


@pytest.mark.usefixtures("_real_machines")
def test_a_leader_that_steps_down_tells_every_client_of_an_entry() -> None:
    group = Group()
    group.world.loses = lambda message: True
    for client in range(3):
        group.arrive(client)
    group.end_turn()
    assert group.node.engine.status(group.world.now)["pending_commands"] == 3
    group.world.run(10)
    refusals = [(each.request, each.code) for each in group.replies(Refused)]
    assert refusals == [(client, RefusalCode.LEADERSHIP_LOST) for client in range(3)]


def after_a_burst(*loads: float, clients: int = 30) -> Group:
    """A leader that had these loads, and has just answered all clients at once."""
    group = Group(clients=clients)
    for load in loads:
        group.node.engine.set_load(load)
    for client in range(clients):
        group.arrive(client)
    group.end_turn()
    group.world.run(0.02)
    assert (group.entries, len(group.replies(Answer))) == (1, clients)
    group.world.responses.clear()
    return group


def waits(group: Group, client: int = 0, operation: Any = PUT) -> bool:
    before = group.entries
    group.arrive(client, operation)
    group.end_turn()
    return group.entries == before


@pytest.mark.usefixtures("_real_machines")
class TestLinger:
    def test_a_busy_leader_waits_for_half_of_its_clients(self) -> None:
        group = after_a_burst(1.0)
        assert waits(group)
        assert [group.arrive(client) for client in range(1, 15)] == [False] * 13 + [True]
        group.end_turn()
        assert group.entries == 2

    @pytest.mark.parametrize(
        ("loads", "busy"),
        [
            ((), False),
            ((HIGH_LOAD - 0.01,), False),
            ((HIGH_LOAD, LOW_LOAD), True),
            ((HIGH_LOAD, LOW_LOAD - 0.01, LOW_LOAD), False),
        ],
    )
    def test_the_load_has_hysteresis(self, loads: tuple[float, ...], busy: bool) -> None:
        assert waits(after_a_burst(*loads)) == busy

    def test_few_clients_never_wait(self) -> None:
        assert not waits(after_a_burst(1.0, clients=20))

    def test_many_commands_of_one_client_never_wait(self) -> None:
        group = after_a_burst(1.0, clients=1)
        assert not any(waits(group) for _ in range(40))

    def test_a_client_that_is_left_alone_waits_once(self) -> None:
        group = after_a_burst(1.0)
        assert waits(group)
        group.world.run(MAX_WAIT_S)
        assert group.entries == 2
        assert not waits(group)

    def test_later_commands_do_not_extend_the_wait(self) -> None:
        group = after_a_burst(1.0)
        for client in range(2):
            assert waits(group, client)
            group.world.run(0.6 * MAX_WAIT_S)
        assert group.entries == 2

    def test_a_large_command_ends_the_wait(self) -> None:
        group = after_a_burst(1.0)
        assert waits(group)
        assert not waits(group, 1, Put(b"key", bytes(SMALL_BYTES)))

    def test_a_command_that_needs_its_own_entry_does_not_wait(self) -> None:
        assert not waits(after_a_burst(1.0), 0, Delete(b"key"))

    def test_a_revocation_follows_the_dead_holders_last_write(self) -> None:
        group = after_a_burst(1.0)
        engine = group.node.engine
        assert waits(group)
        engine.client_disconnected(0, True)
        engine._service.watches._lost[b"lease"] = (0, b"revocation")
        engine._service.watches.in_use = True
        group.end_turn()
        engine.tick(group.world.now)
        last = engine.replica.log.last_index
        assert engine.replica.log.slice(last, last, 1)[0].data == b"revocation"
        assert not engine._service.gathered

    def test_a_low_load_ends_the_wait(self) -> None:
        group = after_a_burst(1.0)
        assert waits(group)
        group.node.engine.set_load(0.0)
        assert not waits(group, 1)

    def test_a_leader_that_steps_down_refuses_the_waiting_commands(self) -> None:
        group = after_a_burst(1.0)
        assert waits(group)
        assert group.node.engine.replica.transfer(0, group.world.now) is None
        group.end_turn()
        group.world.run(0.9 * MAX_WAIT_S)
        assert [each.code for each in group.replies(Refused)] == [RefusalCode.NOT_LEADER]
