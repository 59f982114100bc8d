"""The user's object in an experiment's member on Ray."""

from __future__ import annotations

from collections.abc import Callable

from raycons.lab.experiments.objects.reports import ReportingMachine
from raycons.runtime.member.process.user_object import UserObject
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.state_machines.kv.settings import KeyValueSettings


class ReportingObject(UserObject):
    """It has no directory, so it does not blame a call for a kill that was a step."""

    machine: ReportingMachine

    def make_machine(
        self, state: State, limits: KeyValueSettings, may_delete: Callable[[int], bool]
    ) -> Machine:
        """The machine of production, which also reports its calls."""
        self.machine = ReportingMachine(state, limits, may_delete, host=self.host)
        return self.machine.with_sessions()
