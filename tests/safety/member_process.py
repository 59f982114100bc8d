"""A member in its own process, without Ray, which is controlled by lines of JSON.

    python member_process.py ROOT ID PROTOCOL HOST [SETTING=VALUE ...]     member settings

Each line on stdin is [method, arguments]; each is answered by a line on stdout. Members of earlier
releases run this file too, so it imports raycons by the paths of 0.7.0.
"""

import asyncio
import importlib
import sys
import threading
import time
from pathlib import Path
from typing import Any

import pytest
import ray.util  # noqa: F401  a worker of Ray has it, and what it needs, before an actor starts in it
import uvloop

_before, _before_cpu = time.monotonic(), time.process_time()
importlib.import_module("raycons.runtime.member.process.lifecycle")  # as the actor does
IMPORTS_S, IMPORTS_CPU_S = time.monotonic() - _before, time.process_time() - _before_cpu

sys.path.insert(0, str(Path(__file__).parents[1]))
local_cluster = importlib.import_module("safety.local_cluster")

import msgspec  # noqa: E402

from raycons.config import MemberSettings  # noqa: E402
from raycons.consensus.configuration import Configuration, Duty  # noqa: E402
from raycons.runtime.member.process.lifecycle import MemberProcess  # noqa: E402
from raycons.runtime.transport.contract import Address  # noqa: E402


def read_bytes() -> int:
    """How much this process has read from files, also from those in the kernel's cache."""
    return int(Path("/proc/self/io").read_text().split()[1])


class ControlledMember:
    """Carries out what the test asks for."""

    def __init__(self, member: MemberProcess, began: float) -> None:
        self.member = member
        self._began, self._began_cpu = began, time.process_time()
        self._read_before = read_bytes()
        self._longest_turn_s = 0.0
        self._ticking: asyncio.Task[None] | None = None
        self._took = asyncio.create_task(self._open())

    async def _tick(self) -> None:
        before = time.monotonic()
        while True:
            await asyncio.sleep(0.001)
            now = time.monotonic()
            self._longest_turn_s, before = max(self._longest_turn_s, now - before), now

    async def delays(self) -> dict[str, float]:
        """For how long the loop stood still at most, and a sync took, since the last call."""
        self._ticking = self._ticking or asyncio.create_task(self._tick())
        longest_turn_s, self._longest_turn_s = self._longest_turn_s, 0.0
        assert self.member.shell is not None
        syncs = self.member.shell._syncer.take_durations()
        return {"turn_ms": longest_turn_s * 1e3, "sync_ms": max(syncs, default=0.0) * 1e3}

    async def opened(self) -> dict[str, Any]:
        """How long it took from the constructor on until it was known whether it can serve.

        A new actor's process is there before, with Ray in it; the package is imported by the
        constructor, which counts. What the processor spent on it tells a slow start from a machine
        that was busy with other things.
        """
        return {**await self._took, "imports": IMPORTS_S, "state": self.member.state.value}

    async def _open(self) -> dict[str, Any]:
        await self.member._opened.wait()
        return {
            "seconds": IMPORTS_S + time.monotonic() - self._began,
            "cpu_seconds": IMPORTS_CPU_S + time.process_time() - self._began_cpu,
            "read_bytes": read_bytes() - self._read_before,
        }

    async def make(self, duty: int = Duty.ALL) -> dict[str, Any]:
        """Make the store."""
        self.member.spec = msgspec.structs.replace(self.member.spec, duty=Duty(duty))
        made = await self.member.create_store()
        return {"nonce": made.nonce, "host": made.host}

    async def begin(self, configuration: dict[str, Any]) -> None:
        """Serve with a first configuration."""
        await self.member.bootstrap(msgspec.convert(configuration, Configuration), {})

    async def address(self) -> tuple[str, int]:
        """Where it listens."""
        at = self.member.transports.transport.address
        return at.host, at.port

    async def locate(self, addresses: dict[str, list[Any]]) -> None:
        """Learn where the others listen."""
        self.member.update_addresses({int(id): Address(*at) for id, at in addresses.items()})

    async def fault(self, isolate: bool) -> None:
        """Cut off, or heal."""
        faults = self.member.faults
        faults.isolate(clients=True) if isolate else faults.heal()

    async def package(self) -> str | None:
        """Where its raycons comes from."""
        return sys.modules["raycons"].__file__

    async def status(self) -> dict[str, Any]:
        """What it says of itself."""
        return self.member.status()


async def main() -> None:
    """Serve until stdin ends."""
    settings = MemberSettings(**{n: int(v) for n, v in (a.split("=") for a in sys.argv[5:])})
    loop = asyncio.get_running_loop()
    lines: asyncio.Queue[str] = asyncio.Queue()

    def read() -> None:
        for line in sys.stdin:
            loop.call_soon_threadsafe(lines.put_nowait, line)
        loop.call_soon_threadsafe(lines.put_nowait, "")

    threading.Thread(target=read, daemon=True).start()
    began = time.monotonic()
    spec = local_cluster.member_spec(
        Path(sys.argv[1]), int(sys.argv[2]), protocol=sys.argv[3], member=settings
    )
    obedient = ControlledMember(MemberProcess(spec), began)
    while line := await lines.get():
        method, arguments = msgspec.json.decode(line)
        answer = await getattr(obedient, method)(*arguments)
        print(msgspec.json.encode(answer).decode(), flush=True)  # noqa: T201


if __name__ == "__main__":
    local_cluster.leave_ray_out(pytest.MonkeyPatch(), sys.argv[4])
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(main())
