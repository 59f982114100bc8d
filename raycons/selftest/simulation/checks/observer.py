"""Reports every command that a shipped state machine executes to an observer."""

from typing import Protocol

from raycons.lab.simulation.world import Violation
from raycons.runtime.state_machines.contract import Command, Machine, Notify


class CommandObserver(Protocol):
    """Receives the commands and answers of state machines."""

    def on_command(self, place: str, command: Command, answer: bytes) -> None:
        """The state machine called `place` answered `command`."""


def observe_commands(machine: Machine, place: str, observer: CommandObserver) -> None:
    """Report every command that `machine` executes to `observer`."""
    apply = machine.apply

    def apply_and_tell(command: Command, tell: Notify | None = None) -> bytes:
        told: list[bytes] = []

        def early(answer: bytes) -> None:
            told.append(answer)
            if tell is not None:
                tell(answer)

        answer = apply(command, early)
        if told not in ([], [answer]):
            raise Violation(
                "one answer",
                f"{place}, entry {command.index}: the early answer {told} is not {answer!r}",
            )
        observer.on_command(place, command, answer)
        return answer

    setattr(machine, "apply", apply_and_tell)  # noqa: B010  mypy forbids the plain assignment
