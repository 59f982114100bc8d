"""A fault is in effect once it has been injected."""

import asyncio
import subprocess
from signal import Signals
from unittest import mock

import psutil
import pytest

from raycons.lab.chaos import faults
from raycons.lab.chaos.agents import NodeAgent


class BusyHost(NodeAgent):
    async def signal(self, pid: int, number: Signals) -> None:
        asyncio.get_running_loop().call_later(0.05, psutil.Process(pid).send_signal, number)


@pytest.mark.usefixtures("processes")
def test_a_pause_waits_until_the_process_has_stopped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(faults, "agent_beside", lambda replica: BusyHost())
    with subprocess.Popen(["sleep", "60"]) as member:
        try:
            asyncio.run(faults.Pause(mock.Mock(pid=member.pid)).inject())
            assert psutil.Process(member.pid).status() == psutil.STATUS_STOPPED
        finally:
            member.kill()
