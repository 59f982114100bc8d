"""Members that apply the same commands to their copies of an object, without a protocol."""

import io
from typing import Any

import msgspec

from raycons.runtime.objects.code import checks
from raycons.runtime.objects.code.bundles import BundlePickler, Manifest, MemberClasses
from raycons.runtime.objects.code.definition import Definition, _contents
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.names import ValuePickler
from raycons.runtime.objects.outcomes import CallerClasses, encode_arguments, result_of
from raycons.runtime.objects.process.host import Host
from raycons.runtime.stamps import current_stamp
from raycons.runtime.state_machines.contract import STAMPED_FORMAT, VERSION, Command
from raycons.runtime.state_machines.journal import JournalingMachine
from raycons.runtime.state_machines.kv.formats import AnyOperation, AnyResults
from raycons.runtime.state_machines.kv.objects import (
    BY_NAME,
    BY_NAME_FORMAT,
    WRITES,
    Call,
    Checkpoint,
    Describe,
    Description,
    Examination,
    Examine,
    Install,
    Query,
    TryInstall,
)
from raycons.runtime.user_code.by_value import in_modules
from raycons.runtime.user_code.program import can_be_copied, own_packages, target_packages
from tests.runtime.objects import programs
from tests.runtime.state_machines.dict_state import DictState

encode = msgspec.msgpack.encode
decode = msgspec.msgpack.Decoder(AnyResults).decode
decode_operations = msgspec.msgpack.Decoder(list[AnyOperation]).decode


def call_of(method: str, *arguments: Any) -> Call:
    return Call(method, encode_arguments(method, arguments))


def install_of_0_9(definition: Definition) -> Install:
    """The operation as 0.9.0 has put it into its logs."""
    with own_packages(target_packages()):
        contents = _contents(definition._kind, definition._value, can_be_copied)
        keys, file = checks.sendable(contents.kinds).keys, io.BytesIO()
        pickler = ValuePickler(file, in_modules(can_be_copied), keys.get, by_name=False)
        pickler.dump(definition._value)
        code = BundlePickler().bundle(contents.kinds, {}, Manifest())
    return Install(definition.info, code, file.getvalue(), definition._seed)


class Group:
    """The first member leads."""

    def __init__(self, state_machine: Any, members: int = 2, format: int = VERSION) -> None:
        self.format = format
        self.stamp = current_stamp
        self.states = [DictState() for _ in range(members)]
        self.machines = [ObjectMachine(state) for state in self.states]
        self.log: list[Command] = []
        self.time_us = 0
        if state_machine is not None:
            self.install(state_machine)

    @property
    def objects(self) -> list[Any]:
        return [machine.instance.value for machine in self.machines if machine.instance]

    def append(self, data: bytes) -> Command:
        self.time_us += 1000
        stamp = self.stamp() if self.format >= STAMPED_FORMAT else b""
        self.log.append(
            Command(len(self.log) + 1, 1, self.time_us, self.format, data, False, stamp)
        )
        return self.log[-1]

    def commit(self, *operations: Any) -> Any:
        command = self.append(encode(operations))
        answers = [machine.apply(command) for machine in self.machines]
        return decode(answers[0])

    def install(self, state_machine: Any, version: int = 0) -> list[str]:
        """As `start`; returns the warnings."""
        definition, found = Definition(state_machine, version, seed=7), self.describe()
        install = definition.first.operation
        if self.format < BY_NAME_FORMAT:
            install = install_of_0_9(definition)
        elif (info := found.info or found.dormant) is not None:
            examined = self.ask(Examine(with_names=True)).value
            names = msgspec.msgpack.decode(examined, type=Examination).names
            install = definition.for_members(names, info.file).operation
        trials = [TryInstall(*msgspec.structs.astuple(install))] if found.dormant else []
        for operation in (*trials, install):
            [outcome] = self.commit(operation)
            if outcome.status:
                result_of("__upgrade__", outcome, CallerClasses())
        return outcome.text.splitlines()

    def describe(self) -> Description:
        return msgspec.msgpack.decode(self.ask(Describe()).value, type=Description)

    def edits(self, state_machine: Any) -> list[str]:
        found = msgspec.msgpack.decode(self.ask(Describe(with_code=True)).value, type=Description)
        return Definition(state_machine).edits(found.code, "")

    def is_edited(self, state_machine: Any) -> bool:
        return bool(self.edits(state_machine))

    def arguments(self, method: str, arguments: Any) -> bytes:
        found = self.describe()
        members = MemberClasses(found.classes, found.by_name, found.copied)
        return encode_arguments(method, arguments, members) + BY_NAME * found.by_name

    def call(self, method: str, *arguments: Any) -> Any:
        [outcome] = self.commit(Call(method, self.arguments(method, arguments)))
        return result_of(method, outcome, CallerClasses())

    def ask(self, query: Any, member: int = 0) -> Any:
        return decode(self.machines[member].query(encode([query])))[0]

    def query(self, method: str, *arguments: Any, member: int = 0) -> Any:
        outcome = self.ask(Query(method, self.arguments(method, arguments)), member)
        if outcome.value == WRITES:
            return self.call(method, *arguments)
        return result_of(method, outcome, CallerClasses())

    def snapshot(self) -> None:
        self.commit(Checkpoint(-1))

    def restart(self, member: int, host: Host | None = None) -> None:
        self.machines[member] = ObjectMachine(self.states[member], host=host)
        self.machines[member].load()

    def change_leader(self) -> None:
        """The second member leads, and the first becomes the last."""
        self.machines.append(self.machines.pop(0))
        self.states.append(self.states.pop(0))

    def due(self, member: int = 0) -> list[Any]:
        return decode_operations(self.machines[member].due_command(self.time_us) or encode([]))

    def operations(self) -> list[list[Any]]:
        return [decode_operations(command.data) for command in self.log]

    def idle(self, seconds: int = 3) -> None:
        """Commit what the members have due in this time."""
        for _ in range(seconds):
            self.time_us += 1_000_000
            if due := self.due():
                self.commit(*due)
            for machine in self.machines[1:]:
                if (operation := machine.follower_operation(self.time_us)) is not None:
                    self.commit(operation)

    def divergence(self, member: int = 0) -> str:
        return str(self.machines[member].status()["divergence"])


class RemoteGroup(Group):
    """Its members lack the program's modules."""

    def commit(self, *operations: Any) -> Any:
        with programs.without_program():
            return super().commit(*operations)

    def ask(self, query: Any, member: int = 0) -> Any:
        with programs.without_program():
            return super().ask(query, member)

    def restart(self, member: int, host: Any = None) -> None:
        with programs.without_program():
            super().restart(member, host)

    def add_member(self) -> None:
        """One that has only the log, as after a restore from an archive."""
        self.states.append(state := DictState())
        self.machines.append(replay := JournalingMachine(state))
        for command in self.log:
            replay.apply(command)
        self.restart(-1)

    def perform(self, method: str, *arguments: Any) -> Any:
        if method != "use":
            return self.call(method, *arguments)
        return self.query(method, *arguments, member=len(self.log) % len(self.machines))
