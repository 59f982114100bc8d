"""Registers a program that is waiting for a batch.

A waiting program sees what the units print, and keeps a batch with `detached=False` running. If it
exits before the batch has finished, it prints whether the batch will continue.
"""

import os
import sys

from raycons.features.jobs.maps import exit_notice
from raycons.features.jobs.maps.running.coordinator import start_job_coordinator
from raycons.features.jobs.maps.running.jobs import this_job
from raycons.features.jobs.maps.storage.keys import WAITERS
from raycons.features.jobs.maps.storage.leased_keys import LeasedKey
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.ray_internals.patches import show_other_jobs
from raycons.util.formatting import printable
from raycons.util.tasks import in_background

_keys: dict[tuple[AsyncClient, str], LeasedKey] = {}  # which all handles of a batch share
_prefixes: set[str] = set()  # of the names of workers whose output is shown
os.register_at_fork(after_in_child=_keys.clear)


class Waiter:
    """This program, as one that waits for a batch."""

    def __init__(self, client: AsyncClient, cluster: str, id: str, spec: BatchSpec) -> None:
        self._client = client
        self._cluster = cluster
        self._id = id
        self._spec = spec

    async def started(self) -> None:
        """This program has started the batch, and waits for it from now on."""
        exit_notice.add(self._client, self._cluster, self._id, self._spec)
        await self._begin()

    async def begin(self) -> None:
        """The program waits, or waits again."""
        if not self._spec.is_detached and (self._client, self._id) not in _keys:
            if self._spec.job == this_job():  # whose coordinator ends during a long pause
                await start_job_coordinator(self._cluster, self._spec.job)
        await self._begin()

    async def follow(self, spec: BatchSpec) -> None:
        """The program still waits. Another one may have given the batch `detached=False` since."""
        self._spec = spec
        await self.begin()

    def interrupted(self) -> None:
        exit_notice.set_interrupted(self._id, is_interrupted=True)
        self._delete_key()

    def end(self) -> None:
        """The batch has ended."""
        exit_notice.remove(self._id)
        self._delete_key()

    async def _begin(self) -> None:
        _show_prints(self._spec)
        exit_notice.set_interrupted(self._id, is_interrupted=False)
        if self._spec.is_detached:
            return
        if (self._client, self._id) not in _keys:
            for closed in [each for each in [*_keys] if each[0].closed]:
                _keys.pop(closed, None)
            _keys[self._client, self._id] = LeasedKey(self._client, WAITERS, self._id)
        await _keys[self._client, self._id].begin()

    def _delete_key(self) -> None:
        if key := _keys.pop((self._client, self._id), None):
            in_background(key.end())


def _show_prints(spec: BatchSpec) -> None:
    """Show the output of this batch's workers from now on, also if they are in another Ray job."""
    _prefixes.add(printable(f"{spec.name}: "))  # see `worker_name`
    if "ray" in sys.modules:
        show_other_jobs(lambda name: name.startswith((*_prefixes,)))
