"""An acceptor's process and its store, without Ray."""

import asyncio
import shutil
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from raycons.consensus.paxos.messages import Accept, Accepted, Ballot, Prepare, Promise, Proposal
from raycons.errors import StoreError, StoreFull
from raycons.runtime.single_paxos import acceptor
from raycons.runtime.single_paxos.acceptor import AcceptorProcess
from raycons.runtime.single_paxos.arguments import settings_of_synod
from raycons.runtime.single_paxos.spec import Envelope, SynodSpec
from raycons.runtime.store import directory

LOW, HIGH = Ballot(1, 1, 7), Ballot(2, 1, 7)
PROPOSAL = Proposal(LOW, b"one")
Story = Callable[[AcceptorProcess], Coroutine[Any, Any, Any]]


class Host:
    """Processes of one acceptor, one after the other."""

    def __init__(self, root: Path) -> None:
        settings = settings_of_synod(
            acceptors=1,
            proposers=1,
            learners=0,
            quorums=None,
            path=root,
            loss=0.0,
            delay=(0.0, 0.0),
        )
        self.root = root
        self.spec = SynodSpec("synod-x", "of this test", settings)
        self.store = root / "synod-x" / "replica-1"

    def run(self, story: Story) -> Any:
        """A process that does this, and is killed."""

        async def whole() -> Any:
            process = AcceptorProcess(self.spec, 1)
            try:
                return await story(process)
            finally:
                if process._store is not None:
                    await process._syncer.close()  # it ends the process where its store is closed
                    process._store.close()
                    process._held.close()

        return asyncio.run(whole())

    def make(self) -> int:
        nonce: int = self.run(lambda process: process.make())
        return nonce

    def ask(self, nonce: int, *messages: Any) -> list[Any]:
        """What a new process answers."""

        async def story(process: AcceptorProcess) -> list[Any]:
            envelopes = [Envelope(str(n), 1, each) for n, each in enumerate(messages)]
            answers = [await process.receive(nonce, envelope) for envelope in envelopes]
            return [None if answer is None else answer.what for answer in answers]

        answers: list[Any] = self.run(story)
        return answers


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.mark.slow
def test_what_was_answered_is_known_to_the_next_process(host: Host) -> None:
    nonce = host.make()
    assert host.ask(nonce, Prepare(LOW), Accept(PROPOSAL)) == [
        Promise(LOW, None),
        Accepted(PROPOSAL),
    ]
    assert host.ask(nonce, Prepare(HIGH)) == [Promise(HIGH, PROPOSAL)]


@pytest.mark.slow
def test_nobody_is_answered_without_the_store_or_from_another(host: Host) -> None:
    assert host.ask(1, Prepare(LOW)) == [None]
    nonce = host.make()
    shutil.rmtree(host.store)
    assert host.ask(nonce, Prepare(LOW)) == [None]
    directory.create(host.root, cluster_name="synod-x", cluster_id="of this test", replica=1)
    assert host.ask(nonce, Prepare(LOW)) == [None]
    with pytest.raises(StoreError, match="already exists"):
        host.make()


@pytest.mark.slow
def test_a_damaged_store_is_never_served_again(host: Host) -> None:
    nonce = host.make()
    kept = host.store / "aside"
    shutil.move(host.store / "db", kept)
    assert host.ask(nonce, Prepare(LOW)) == [None]
    shutil.move(kept, host.store / "db")
    assert host.ask(nonce, Prepare(LOW)) == [None]
    assert "db" in (directory.read_identity(host.store).retired or "")


@pytest.mark.slow
def test_a_disk_that_refuses_ends_the_process_before_it_answers(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In the same process all that follows would fail as well, though the disk had room again."""
    nonce = host.make()

    class Ended(Exception):
        pass

    def end(error: BaseException) -> None:
        raise Ended from error

    def refuse(batch: Any) -> None:
        raise StoreFull("no space left")

    async def story(process: AcceptorProcess) -> None:
        assert await process._ensure_open()
        monkeypatch.setattr(process._store, "write", refuse)
        await process.receive(nonce, Envelope("1", 1, Prepare(HIGH)))

    monkeypatch.setattr(acceptor, "abort_process", end)
    with pytest.raises(Ended):
        host.run(story)
    assert host.ask(nonce, Prepare(LOW)) == [Promise(LOW, None)]


@pytest.mark.slow
@pytest.mark.parametrize("lost", ["", "db"])
def test_a_vacant_acceptor_gives_advice_for_a_synod(tmp_path: Path, lost: str) -> None:
    host = Host(tmp_path)
    host.make()
    shutil.rmtree(host.store / lost)

    async def reason(process: AcceptorProcess) -> str:
        assert not await process._ensure_open()
        return process._reason

    for _ in range(2):  # the first process retires a damaged store
        fact, advice = host.run(reason).split("; ")
        assert str(host.store) in fact
        assert advice == acceptor.LOST_ADVICE
