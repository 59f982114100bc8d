"""What a MultiPaxos replica reports to its driver, in each role."""

from raycons.consensus.contract import NEVER, Proposal, ReadFailed, Refusal
from raycons.consensus.paxos.multipaxos.messages import Heartbeat

from .group import SETTINGS, voters
from .single import campaign, effects, elect, promise, started
from .test_replica import LOW, NOW, entry
from .test_snapshots import receiving


def test_a_follower_refuses_what_only_a_leader_can_do() -> None:
    one = started()
    one.receive(2, Heartbeat(LOW, 0, 1, 1), NOW)
    refusals = {
        one.propose(b"command", 0, 1, NOW),
        one.propose_change(lambda _: voters(1, 2), 0, NOW),
        one.transfer(3, NOW),
    }
    assert refusals == {Refusal("not-leader", 2)}


def test_a_leaders_first_slot_and_transfer_end_with_its_term() -> None:
    one = campaign(started())
    promise(one, 2, Proposal(LOW, entry(3, LOW)))
    assert (one.term_start, one.transferee) == (3, 0)
    one = elect(started(), 2)
    assert one.transfer(2, NOW) is None
    assert one.transferee == 2
    one.become_follower(0, NOW, "stepped down")
    assert (one.term_start, one.transferee) == (0, 0)


def test_the_newest_entry_is_neither_behind_a_gap_nor_behind_a_higher_ballot() -> None:
    one, high = started(), LOW + (1 << 32)
    for slot, ballot in {1: LOW, 2: high, 3: high, 4: LOW, 6: high}.items():
        one.accept(Proposal(ballot, entry(slot, ballot)))
    assert one.newest_entry == (3, high)


def test_a_snapshot_is_incoming_until_its_last_piece() -> None:
    assert receiving(0, 1).incoming
    assert not receiving(0, 1, 2).incoming


def test_a_retired_replica_needs_no_tick() -> None:
    one = started()
    one.retire(NOW, "its disk lost slots")
    assert one.next_deadline() == NEVER


def test_a_read_fails_if_the_leader_does_not_answer_in_time() -> None:
    one = started()
    one.receive(2, Heartbeat(LOW, 0, 1, 1), NOW)
    one.read(7, NOW)
    one.drain(NOW)
    deadline = one.next_deadline()
    assert deadline == NOW + SETTINGS.election_timeout_s
    one.tick(deadline)
    assert effects(one, ReadFailed, deadline) == [ReadFailed(7, "the leader did not answer")]
