"""Run with 0.9.0 or 0.10.0, this saves the object of each idiom that works there in a file.

Each state has a snapshot, and a journal with later calls.
"""

import contextlib
import pickle
import sys
from pathlib import Path
from typing import Any

import msgspec

import raycons
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.outcomes import CallerClasses, encode_arguments, result_of
from raycons.runtime.state_machines.contract import Command
from raycons.runtime.state_machines.kv import objects
from raycons.runtime.state_machines.kv.formats import AnyResults
from raycons.runtime.state_machines.kv.objects import Call, Checkpoint
from tests.runtime.objects import programs
from tests.runtime.objects.idioms import IDIOMS
from tests.runtime.state_machines.dict_state import DictState

FORMAT = 8 if raycons.__version__ == "0.9.0" else 9


def encoded(machine: ObjectMachine, method: str, arguments: Any) -> bytes:
    """The arguments of a call, as the release's client sends them."""
    if FORMAT == 8:
        return encode_arguments(method, arguments)
    from raycons.runtime.objects.bundles import MemberClasses  # where the release has it

    answer = machine.query(msgspec.msgpack.encode([objects.Describe()]))
    [outcome] = msgspec.msgpack.decode(answer, type=AnyResults)
    found = msgspec.msgpack.decode(outcome.value, type=objects.Description)
    members = MemberClasses(found.classes, found.by_name, found.copied)
    return encode_arguments(method, arguments, members) + objects.BY_NAME * found.by_name


def store(title: str, form: str, folder: Path) -> tuple[str, list[Command], DictState]:
    """The digest of the class, the log, and the state."""
    from raycons.runtime.objects.definition import installation  # where the release has it

    log: list[Command] = []
    machine = ObjectMachine(state := DictState())

    def commit(operation: Any) -> Any:
        log.append(Command(len(log) + 1, 1, 0, FORMAT, msgspec.msgpack.encode([operation])))
        with programs.without_program():
            return msgspec.msgpack.decode(machine.apply(log[-1]), type=AnyResults)[0]

    def call(method: str, *arguments: Any) -> Any:
        outcome = commit(Call(method, encoded(machine, method, arguments)))
        return result_of(method, outcome, CallerClasses())

    with programs.loaded(*programs.write(folder, form, [title], "first"), form) as main:
        commit(install := installation(main.Shop))
        programs.compare(main.Shop, call, "first")
        commit(Checkpoint(-1))
        assert machine.snapshots.count
        machine.load()  # so that nothing works only until the first restart
        programs.compare(main.Shop, call, "restart")
    return install.info.digest, log, state


if __name__ == "__main__":
    folder, stored = Path(sys.argv[1]), {}
    for number, title in enumerate(IDIOMS):
        for form in ("script", "module"):
            with contextlib.suppress(Exception):
                stored[title, form] = store(title, form, folder / f"{form}-{number}")
    (folder / "stored.pickle").write_bytes(pickle.dumps(stored))
