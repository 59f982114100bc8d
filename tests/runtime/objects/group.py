"""Members that apply the same commands to their copies of an object, without a protocol."""

from __future__ import annotations

from typing import Any

import msgspec

from raycons.runtime.objects.definition import installation
from raycons.runtime.objects.host import Host
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.outcomes import CallerClasses, encode_arguments, result_of
from raycons.runtime.state_machines.contract import VERSION, Command
from raycons.runtime.state_machines.kv.formats import AnyResults
from raycons.runtime.state_machines.kv.objects import Call, Checkpoint, Query
from tests.runtime.state_machines.dict_state import DictState

encode = msgspec.msgpack.encode
decode = msgspec.msgpack.Decoder(AnyResults).decode


def call_of(method: str, *arguments: Any) -> Call:
    return Call(method, encode_arguments(method, arguments))


class Group:
    """The first member leads."""

    def __init__(self, state_machine: Any, members: int = 2) -> None:
        self.states = [DictState() for _ in range(members)]
        self.machines = [ObjectMachine(state) for state in self.states]
        self.log: list[Command] = []
        self.time_us = 0
        self.install(state_machine)

    @property
    def objects(self) -> list[Any]:
        return [machine.instance.value for machine in self.machines if machine.instance]

    def append(self, data: bytes) -> Command:
        self.time_us += 1000
        self.log.append(Command(len(self.log) + 1, 1, self.time_us, VERSION, data))
        return self.log[-1]

    def commit(self, *operations: Any) -> Any:
        command = self.append(encode(operations))
        answers = [machine.apply(command) for machine in self.machines]
        return decode(answers[0])

    def install(self, state_machine: Any, version: int = 0) -> None:
        [outcome] = self.commit(installation(state_machine, version, seed=7))
        if outcome.status:
            result_of("__upgrade__", outcome, CallerClasses())

    def call(self, method: str, *arguments: Any) -> Any:
        return result_of(method, self.commit(call_of(method, *arguments))[0], CallerClasses())

    def ask(self, query: Any, member: int = 0) -> Any:
        return decode(self.machines[member].query(encode([query])))[0]

    def query(self, method: str, *arguments: Any, member: int = 0) -> Any:
        outcome = self.ask(Query(method, encode_arguments(method, arguments)), member)
        return result_of(method, outcome, CallerClasses())

    def snapshot(self) -> None:
        self.commit(Checkpoint(-1))

    def restart(self, member: int, host: Host | None = None) -> None:
        self.machines[member] = ObjectMachine(self.states[member], host=host)
        self.machines[member].load()

    def idle(self, seconds: int = 3) -> None:
        """Commit what the members have due in this time."""
        for _ in range(seconds):
            self.time_us += 1_000_000
            if (due := self.machines[0].due_command(self.time_us)) is not None:
                self.commit(*msgspec.msgpack.decode(due, type=list[msgspec.Raw]))
            for machine in self.machines[1:]:
                if (operation := machine.follower_operation(self.time_us)) is not None:
                    self.commit(operation)

    def divergence(self, member: int = 0) -> str:
        return str(self.machines[member].status()["divergence"])
