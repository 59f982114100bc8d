"""Reads a member's store for `raycons status --verify`, in a child process.

RocksDB holds Python's global lock while it reads, and a bad sector can take seconds. In the
member's own process, that would delay its heartbeats. A child's errors cannot stop the member
either.
"""

from __future__ import annotations

import asyncio
import logging
import os
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from raycons.errors import StoreCorrupt, StoreError
from raycons.runtime.member.protocol import CheckProgress
from raycons.runtime.store import directory
from raycons.runtime.store.wal import WalPosition
from raycons.runtime.system.python import PYTHON, with_path
from raycons.runtime.transport.contract import ClientId

if TYPE_CHECKING:
    from raycons.runtime.member.process.local_store import LocalStore

log = logging.getLogger(__name__)

NICENESS = 5  # of the child, relative to its member


class _Task(msgspec.Struct, frozen=True):
    """The argument of the child."""

    folder: str
    identity: directory.StoreIdentity
    written: WalPosition


class StoreChecks:
    """The checks that clients have requested; they run one at a time."""

    def __init__(self, local: LocalStore) -> None:
        self._local = local
        self._checks: dict[ClientId, asyncio.Task[CheckProgress]] = {}
        self._reading = asyncio.Lock()

    def poll(self, client: ClientId) -> CheckProgress:
        """The progress of the client's check, which its first call starts."""
        if client not in self._checks:
            self._checks[client] = asyncio.create_task(self._check())
        check = self._checks[client]
        return check.result() if check.done() else CheckProgress("running")

    def cancel(self, client: ClientId) -> None:
        """End the client's check, if it has one."""
        if (check := self._checks.pop(client, None)) is not None:
            check.cancel()

    def close(self) -> None:
        for client in list(self._checks):
            self.cancel(client)

    async def _check(self) -> CheckProgress:
        async with self._reading:
            held, database = self._local.directory, self._local.database
            if held is None or database is None:
                return CheckProgress("done")  # the store is in memory
            task = _Task(str(held.path), held.identity, database.position)
            try:
                found = await _run_child(task)
            except OSError as error:
                found = CheckProgress("failed", f"its process did not start: {error}")
        if found.check == "damaged":
            log.error("event=store-damaged path=%s reason=%r", held.path, found.detail)
        return msgspec.structs.replace(found, folder=task.folder)


async def _run_child(task: _Task) -> CheckProgress:
    command = [*PYTHON, "-m", __name__, msgspec.json.encode(task).decode()]
    # Ray may have added the folder of raycons to this process's path.
    environment = with_path(os.environ)
    # The child exits when the pipe is closed: after a cancellation, or when the member dies.
    reader, writer = os.pipe()

    def run() -> subprocess.CompletedProcess[bytes]:
        with os.fdopen(reader) as stdin:
            return subprocess.run(
                command, stdin=stdin, capture_output=True, env=environment, check=False
            )

    try:
        child = await asyncio.shield(asyncio.to_thread(run))  # `run` must close its end
    finally:
        os.close(writer)
    try:
        return msgspec.json.decode(child.stdout, type=CheckProgress)
    except msgspec.MsgspecError:
        cause = child.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        return CheckProgress("failed", cause or f"its process ended with code {child.returncode}")


def _check_folder(task: _Task) -> CheckProgress:
    from raycons.runtime.store.integrity import check_files  # only the child needs it

    folder = Path(task.folder)
    try:
        if directory.read_identity(folder) != task.identity:
            raise StoreCorrupt(f"{folder / directory.IDENTITY} has changed")
        check_files(folder / directory.DATABASE, task.written)
    except StoreCorrupt as error:
        return CheckProgress("damaged", str(error))
    except StoreError as error:
        return CheckProgress("failed", str(error))
    return CheckProgress("done")


def _exit_with_stdin() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


if __name__ == "__main__":
    os.nice(NICENESS)
    threading.Thread(target=_exit_with_stdin, daemon=True).start()
    sys.stdout.buffer.write(
        msgspec.json.encode(_check_folder(msgspec.json.decode(sys.argv[1], type=_Task)))
    )
