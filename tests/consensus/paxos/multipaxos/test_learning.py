"""A replica that fetches a long log gets a window of messages per round trip."""

from __future__ import annotations

import pytest

from raycons.consensus.contract import Entry, EntryKind, Proposal
from raycons.consensus.paxos.multipaxos.messages import CatchUp, Chosen
from tests.consensus.paxos.multipaxos.group import SETTINGS, Group, Node, voters

LARGE = bytes(SETTINGS.max_append_bytes - 1024)  # one in a message
WINDOW = SETTINGS.max_inflight_bytes // SETTINGS.max_append_bytes


def test_only_a_request_after_progress_gets_a_full_window(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Node, "read", lambda node, first, *_: [node.slots[first].entry])
    group = Group(voters(1, 2, 3))
    for slot in range(1, 2 + 3 * WINDOW):
        entry = Entry(slot, 1, EntryKind.COMMAND, 0, 1, 0, LARGE)
        group.nodes[2].slots[slot] = Proposal(1, entry)
        group.nodes[2].applied.append(entry)
    group.restart(2)
    answers: list[int] = []  # the number of messages for each request

    def lost(source: int, to: int, message: object) -> bool:
        if isinstance(message, CatchUp):
            answers.append(0)
        elif isinstance(message, Chosen):
            answers[-1] += 1
            group[3].catch_up_from(2, group.now)  # a heartbeat must not start a second stream
        return False

    group.lost = lost
    group[3].catch_up_from(2, group.now)
    group.run()
    for _ in range(3 * (WINDOW - 1)):  # the first message of a window needs no turn of its own
        assert group[2].next_deadline() <= group.now
        group[2].tick(group.now)
        group.run()
    assert group[2].next_deadline() > group.now
    assert group[3].commit == group[2].commit
    assert answers == [1, WINDOW, WINDOW, WINDOW]
