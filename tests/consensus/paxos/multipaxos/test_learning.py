"""A replica that fetches a long log gets a window of messages per round trip."""

import pytest

from raycons.consensus.contract import Entry, EntryKind, Proposal, Send
from raycons.consensus.paxos.multipaxos.messages import Accept, CatchUp, Chosen
from tests.consensus.paxos.multipaxos.group import SETTINGS, Group, Node, voters

LARGE = bytes(SETTINGS.max_append_bytes - 1024)  # one in a message
WINDOW = SETTINGS.max_inflight_bytes // SETTINGS.max_append_bytes


@pytest.fixture
def group(monkeypatch: pytest.MonkeyPatch) -> Group:
    """Replica 2 has three windows of chosen values on its disk."""
    monkeypatch.setattr(Node, "read", lambda node, first, *_: [node.slots[first].entry])
    group = Group(voters(1, 2, 3))
    for slot in range(1, 2 + 3 * WINDOW):
        entry = Entry(slot, 1, EntryKind.COMMAND, 0, 1, 0, LARGE)
        group.nodes[2].slots[slot] = Proposal(1, entry)
        group.nodes[2].applied.append(entry)
    group.restart(2)
    return group


def drained(group: Group, kind: type) -> int:
    """The number of such messages in the next drain of replica 2."""
    return sum(type(it) is Send and type(it.message) is kind for it in group[2].drain(group.now))


def begin_window(group: Group) -> None:
    group[2].receive(3, CatchUp(1, 0, SETTINGS.max_inflight_bytes), group.now)
    assert drained(group, Chosen) == 2


def test_a_window_is_read_in_many_turns(group: Group) -> None:
    begin_window(group)
    for _ in range(WINDOW - 2):
        assert group[2].next_deadline() <= group.now
        assert drained(group, Chosen) == 1
    assert group[2].next_deadline() > group.now


def test_a_retry_ends_the_window(group: Group) -> None:
    begin_window(group)
    group[2].receive(3, CatchUp(1), group.now)
    assert [drained(group, Chosen) for _ in range(2)] == [1, 0]


def test_compaction_ends_the_window(group: Group) -> None:
    begin_window(group)
    group[2].log.compact(WINDOW)
    assert not group[2].drain(group.now)
    assert group[2].next_deadline() > group.now


def test_repeated_accepts_are_read_in_many_turns(group: Group) -> None:
    group.elect(2)
    progress = group[2].progress[3]
    progress.accepted = 0
    progress.begin_again()
    assert [drained(group, Accept) for _ in range(2)] == [2, 2]


def test_only_a_request_after_progress_gets_a_full_window(group: Group) -> None:
    answers: list[int] = []  # the number of messages for each request

    def lost(source: int, to: int, message: object) -> bool:
        if isinstance(message, CatchUp):
            answers.append(0)
        elif isinstance(message, Chosen):
            answers[-1] += 1
            group[3].learner.catch_up_from(
                2, group.now
            )  # a heartbeat must not start a second stream
        return False

    group.lost = lost
    group[3].learner.catch_up_from(2, group.now)
    group.run()
    assert group[3].commit == group[2].commit
    assert answers == [1, WINDOW, WINDOW, WINDOW]
