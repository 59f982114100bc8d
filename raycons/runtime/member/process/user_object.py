"""Connects the machine of a user's object to its member. Only such members import this file."""

import asyncio
import contextlib
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from random import Random
from typing import cast

from raycons.runtime.member.engine import Engine
from raycons.runtime.member.process.object_upkeep import ObjectUpkeep
from raycons.runtime.member.shell import EngineRunner
from raycons.runtime.objects.code import modules
from raycons.runtime.objects.determinism import substitutes
from raycons.runtime.objects.determinism.mutations import watch_defaultdicts
from raycons.runtime.objects.machine import ObjectMachine
from raycons.runtime.objects.process.process_host import ProcessHost
from raycons.runtime.ray_internals.process import memory_threshold
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.state_machines.kv.settings import KeyValueSettings

# While a thread works on the object, the loop waits this long for the interpreter after each system
# call. With Python's default of 5 ms, one turn could take longer than a heartbeat interval.
SWITCH_S = 0.0005


class UserObject:
    """The object in one member's process; `directory` is that of its store, if it has one."""

    machine_class = ObjectMachine
    machine: ObjectMachine
    _upkeep: ObjectUpkeep

    def __init__(self, directory: Path | None) -> None:
        sys.setswitchinterval(SWITCH_S)
        substitutes.install_for_good()
        modules.is_lasting = True
        watch_defaultdicts()
        self.host = ProcessHost(directory, memory_threshold())

    def make_machine(
        self, state: State, limits: KeyValueSettings, may_delete: Callable[[int], bool]
    ) -> Machine:
        """The member's state machine, for a store that was just opened."""
        self.machine = self.machine_class(state, limits, may_delete, host=self.host)
        self._upkeep = ObjectUpkeep(self.machine, self.host, Random())
        return self.machine.with_sessions()

    async def maintain(self, shell: EngineRunner) -> None:
        """Do the upkeep regularly, and whenever the host asks for it."""
        host, upkeep, woken = self.host, self._upkeep, asyncio.Event()
        host.on_wake = partial(asyncio.get_running_loop().call_soon_threadsafe, woken.set)
        host.garbage.install()
        while not shell.stopped:
            woken.clear()
            host.keep_watchdog()
            host.room_bytes, host.freeing_room_bytes = shell.snapshot_room_bytes
            host.is_disk_exhausted = shell.is_disk_exhausted
            shell.run(partial(upkeep.step, cast(Engine, shell.engine)))
            host.garbage.collect_if_due()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(upkeep.pause_s):
                    await woken.wait()

    def propose_skip(self, shell: EngineRunner, id: int) -> None:
        shell.run(partial(self._upkeep.propose_skip, cast(Engine, shell.engine), id))
