"""Phase 1 with promises of many messages: no other candidate interrupts it."""

from collections.abc import Callable

from raycons.consensus.contract import Entry, EntryKind, Proposal
from raycons.consensus.paxos.multipaxos.ballots import ballot_of, round_of
from raycons.consensus.paxos.multipaxos.messages import Ask, AskReply, Prepare, Promise
from tests.consensus.paxos.multipaxos.group import SETTINGS, Group, voters

LOW = ballot_of(1, 2)
PIECES = 60
DELAY_S = SETTINGS.heartbeat_interval_s / 2  # of a message
LARGE = b"x" * SETTINGS.max_append_bytes  # one in a message


def group_with_a_long_promise() -> Group:
    """Three of four replicas, who need each other; replica 2 alone accepted a lot."""
    group = Group(voters(1, 2, 3, 4), ids=(1, 2, 3))
    for slot in range(1, PIECES + 1):
        entry = Entry(slot, LOW, EntryKind.COMMAND, 0, 1, 0, LARGE)
        group.nodes[2].slots[slot] = Proposal(LOW, entry)
    group.restart(2)
    group[1].election.highest = LOW
    return group


def live(group: Group, seconds: float, until: Callable[[], bool]) -> None:
    """Let every message take its time, and timers come due."""
    end = group.now + seconds
    while group.now < end and not until():
        for node in group.nodes.values():
            group.drain(node)
        under_way, group.messages = list(group.messages), type(group.messages)()
        group.now += DELAY_S
        for source, to, message in under_way:
            if to in group.nodes and not group.lost(source, to, message):
                group[to].receive(source, message, group.now)
        for node in group.nodes.values():
            if group.now >= node.replica.next_deadline():
                node.replica.tick(group.now)


def leads(group: Group) -> bool:
    return any(node.replica.role == "leader" for node in group.nodes.values())


def test_one_ballot_suffices_while_a_long_promise_arrives_in_pieces() -> None:
    group = group_with_a_long_promise()
    group[1].tick(group[1].timer.deadline)
    live(group, 2 * DELAY_S * (PIECES + 10), lambda: leads(group))
    assert group[1].role == "leader"
    assert round_of(group[1].term) == 2


def test_a_lost_piece_is_asked_for_again() -> None:
    group, seen = group_with_a_long_promise(), set[int]()

    def lost(source: int, to: int, message: object) -> bool:
        """The first answer of each piece."""
        if not isinstance(message, Promise) or source != 2 or message.first in seen:
            return False
        seen.add(message.first)
        return True

    group.lost = lost
    group[1].tick(group[1].timer.deadline)
    live(group, 10 * DELAY_S * PIECES, lambda: leads(group))
    assert group[1].role == "leader"
    assert round_of(group[1].term) == 2


def test_a_leader_receives_all_pieces_of_a_long_promise() -> None:
    group = Group(voters(1, 2, 3))
    group.nodes[2].slots = group_with_a_long_promise().nodes[2].slots
    group.restart(2)
    group[1].election.highest = LOW
    group.cut_off(2)
    group.elect(1)
    group.heal()
    live(group, 10 * DELAY_S * PIECES, lambda: 2 in group[1].election.campaign.promised)
    assert 2 in group[1].election.campaign.promised


def test_pre_votes_are_refused_while_a_candidate_makes_progress() -> None:
    group = Group(voters(1, 2, 3))
    one, now = group[1], group.now
    one.receive(3, Prepare(ballot_of(2, 3), 1, 0), now)
    answers = []
    for later_s in (0.9, 1.1):
        group.drain(group.nodes[1])
        one.receive(2, Ask(ballot_of(3, 2)), now + later_s * SETTINGS.election_timeout_s)
        answers += [effect.message for effect in one.drain(now)]  # type: ignore[union-attr]
    assert [answer.granted for answer in answers if isinstance(answer, AskReply)] == [False, True]
