"""Faults between two steps of a commit."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

import pytest

from raycons.consensus.commitment.coordinator import Request
from raycons.databases.commit import Commit
from raycons.databases.part import Part
from raycons.databases.participants import Participant
from raycons.databases.records import Records

Do = Callable[[Commit, Request], Coroutine[Any, Any, Sequence[Request]]]


async def add_database(records: Records, participant: Participant) -> None:
    """Store how to reach a database, without asking a resolver."""
    assert await records.replace_database(await records.database(participant.address), participant)


def intervene(monkeypatch: pytest.MonkeyPatch, method: str, action: Callable[[], object]) -> None:
    """Run `action` once, right before the first call of this method of a participant."""
    original: Callable[..., Awaitable[None]] = getattr(Part, method)
    pending = [action]

    async def changed(self: Part, *arguments: str) -> None:
        if pending:
            pending.pop()()
        await original(self, *arguments)

    monkeypatch.setattr(Part, method, changed)


def after(requests: int, action: Callable[[], object]) -> Do:
    """A `Commit._do` that runs `action` once it has carried out so many requests."""
    original, done = Commit._do, 0

    async def counted(self: Commit, request: Request) -> Sequence[Request]:
        nonlocal done
        following = await original(self, request)
        done += 1
        if done == requests:
            action()
        return following

    return counted
