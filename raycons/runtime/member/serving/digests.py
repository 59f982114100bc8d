"""Computes digests of the state, one slice per turn of the loop."""

from typing import NamedTuple

from raycons.runtime.member.storage.state import WriteBehindState
from raycons.runtime.member.storage.state_view import StateDigest, StateView
from raycons.runtime.state_machines.contract import Machine
from raycons.runtime.transport.contract import ClientId


class DigestTask(NamedTuple):
    """A digest for a client's status request."""

    client: ClientId
    request: int
    applied: int  # the last entry in the digested state
    digest: StateDigest
    view: StateView


class Digests:
    """The digests that clients have requested, in that order."""

    def __init__(self, state: WriteBehindState, machine: Machine) -> None:
        self._state = state
        self._machine = machine
        self._wanted: list[tuple[ClientId, int]] = []
        self._tasks: list[DigestTask] = []

    @property
    def needs_view(self) -> bool:
        return bool(self._wanted)

    @property
    def has_work(self) -> bool:
        return bool(self._tasks)

    def request(self, client: ClientId, request: int) -> None:
        """Start a digest as soon as a view can be opened."""
        self._wanted.append((client, request))

    def open_views(self) -> None:
        """Open the requested views. The store must have the whole state."""
        for client, request in self._wanted:
            view = self._state.view()
            digest = StateDigest(view, self._machine.liveness())
            self._tasks.append(DigestTask(client, request, self._state.applied[0], digest, view))
        self._wanted = []

    def step(self) -> DigestTask | None:
        """Continue the oldest digest; returns it when it is complete, and closes its view."""
        if not self._tasks or self._tasks[0].digest.step():
            return None
        task = self._tasks.pop(0)
        task.view.close()
        return task

    def close(self) -> None:
        for task in self._tasks:
            task.view.close()
        self._wanted, self._tasks = [], []
