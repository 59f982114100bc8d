"""Faults between two steps of a commit."""

from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

import pytest

from raycons.consensus.commitment.coordinator import Request
from raycons.features.transactions.branch import PostgresBranch
from raycons.features.transactions.commit import TwoPhaseCommit
from raycons.features.transactions.participants import Participant
from raycons.features.transactions.records import TransactionRecords
from raycons.runtime.serialization.pickles import dumps

Do = Callable[[TwoPhaseCommit, Request], Coroutine[Any, Any, Sequence[Request]]]


async def add_database(records: TransactionRecords, participant: Participant) -> None:
    """Store how to reach a database, without asking a resolver."""
    stored = await records.database(participant.address)
    assert await records.replace_database(stored, participant, dumps(participant))


def intervene(monkeypatch: pytest.MonkeyPatch, method: str, action: Callable[[], object]) -> None:
    """Run `action` once, right before the first call of this method of a participant."""
    original: Callable[..., Awaitable[None]] = getattr(PostgresBranch, method)
    pending = [action]

    async def changed(self: PostgresBranch, *arguments: str) -> None:
        if pending:
            pending.pop()()
        await original(self, *arguments)

    monkeypatch.setattr(PostgresBranch, method, changed)


def after(requests: int, action: Callable[[], object]) -> Do:
    """A `TwoPhaseCommit._execute` that runs `action` once it has carried out so many requests."""
    original, done = TwoPhaseCommit._execute, 0

    async def counted(self: TwoPhaseCommit, request: Request) -> Sequence[Request]:
        nonlocal done
        following = await original(self, request)
        done += 1
        if done == requests:
            action()
        return following

    return counted
