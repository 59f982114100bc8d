"""The engine sends an answer only when the store has what it states."""

from raycons.consensus.contract import Entry, EntryKind, HardState
from raycons.consensus.raft.messages import Append, RequestVote
from raycons.runtime.member.storage.layout import restore

from .harness import GROUP, World


def test_a_vote_that_was_sent_survives_a_power_failure() -> None:
    world = World()
    world.deliver(1, 2, RequestVote(5, (0, 0), False))
    world.run(world.sync_s)
    assert world.messages == 1
    assert restore(world.crash(2), GROUP).hard_state == HardState(5, 1)


def test_a_sync_releases_no_answer_that_waits_for_a_later_write() -> None:
    world = World()
    for index, previous in ((1, (0, 0)), (2, (1, 1))):
        entry = Entry(index, 1, EntryKind.COMMAND, 0, 1, index, b"x")
        world.deliver(1, 2, Append(1, previous, (entry,), 0))
    for number in (1, 2):
        world.run_event(2, "durable", number)
        assert world.messages == number
