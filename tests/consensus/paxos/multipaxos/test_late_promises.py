"""Promises that arrive after the election, or that report what the leader did not expect."""

from msgspec import msgpack
from msgspec.structs import replace

from raycons.consensus import membership
from raycons.consensus.contract import (
    Apply,
    EntryId,
    EntryKind,
    PersistAccepted,
    Proposal,
)
from raycons.consensus.messages import (
    TimeoutNow,
)
from raycons.consensus.paxos.multipaxos.ballots import DECIDED
from raycons.consensus.paxos.multipaxos.messages import (
    Accept,
    Accepted,
    CatchUp,
    Chosen,
    HeartbeatReply,
    Prepare,
    Promise,
)
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica

from .group import voters
from .single import (
    FIVE,
    THREE,
    campaign,
    effects,
    elect,
    promise,
    propose,
    recipients,
    sends,
    started,
    sync,
)
from .test_phase_one import EARLIER
from .test_replica import HIGH, NOW, entry


def decided(*slots: int) -> list[Proposal]:
    return [Proposal(DECIDED, entry(slot, EARLIER, b"chosen")) for slot in slots]


def proposed(one: MultiPaxosReplica) -> dict[int, bytes]:
    """The commands that the leader sends next, by slot."""
    entries = [it for send in sends(one, Accept) for it in send.message.entries]
    return {it.index: it.data for it in entries if it.kind == EntryKind.COMMAND}


def test_a_leader_steps_down_if_another_value_was_chosen_in_one_of_its_slots() -> None:
    one = elect(started(FIVE), 2, 3)
    propose(one, b"mine")
    theirs = Proposal(DECIDED, entry(1, HIGH, b"theirs"))
    one.receive(4, Promise(one.term, 1, (theirs,), 0, 1, 0), NOW)
    assert (one.role, one.commit) == ("follower", 0)
    assert recipients(one, CatchUp) == [4]


def test_a_leader_continues_if_its_own_value_is_reported_as_chosen() -> None:
    one = elect(started(FIVE), 2, 3)
    propose(one, b"mine")
    promise(one, 4, Proposal(DECIDED, entry(1, one.term, b"mine")))
    assert (one.role, one.commit) == ("leader", 1)


def test_a_leader_continues_if_a_rival_value_was_only_accepted() -> None:
    one = elect(started(), 2)
    propose(one, b"mine")
    promise(one, 3, Proposal(EARLIER, entry(1, EARLIER, b"rival")))
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    assert [it.data for apply in effects(one, Apply) for it in apply.entries] == [b"mine"]


def test_values_chosen_in_a_new_era_displace_the_commands_that_wait_for_it() -> None:
    one = campaign(started())
    change = replace(entry(1, EARLIER, msgpack.encode(voters(1, 4))), kind=EntryKind.CONFIGURATION)
    promise(one, 2, Proposal(EARLIER, change), *decided(*range(2, 9)))
    propose(one, b"displaced")
    one.receive(2, Accepted(one.term, ((1, 1),), 0), NOW)
    promise(one, 4, *decided(9, 10))
    assert (one.commit, one.uncommitted_bytes) == (10, 0)
    assert one.propose(b"next", 0, 1, NOW) == EntryId(11, one.term)
    assert proposed(one)[11] == b"next"


def test_a_report_from_an_era_that_is_over_is_ignored() -> None:
    one = elect(started(successor=THREE, decided=8), 2)
    propose(one)
    one.receive(2, HeartbeatReply(one.term, one.rounds.newest, 0.0, 8, 8), NOW)
    propose(one)
    one.receive(2, Accepted(one.term, ((9, 9),), 8), NOW)
    one.propose_change(membership.reserve, 1, NOW)
    for last in (10, 17, 18):
        sync(one)
        sync(one)
        one.receive(2, Accepted(one.term, ((10, last),), last), NOW)
    assert (one.configuration_index, one.leadership.settled()) == (10, True)
    one.drain(NOW)
    promise(one, 3, Proposal(EARLIER, entry(9, EARLIER)))
    assert (one.role, one.election.campaign.reported, proposed(one)) == ("leader", {}, {})


def test_a_value_that_is_known_to_be_chosen_outranks_every_report() -> None:
    one = campaign(started())
    one.receive(3, Chosen((entry(2, HIGH, b"chosen"),), 0), NOW)
    promise(one, 2, Proposal(EARLIER, entry(2, EARLIER, b"lost")))
    assert proposed(one) == {2: b"chosen"}


def test_a_command_for_a_slot_that_is_known_to_be_chosen_stops_waiting() -> None:
    one = campaign(started())
    one.receive(3, Chosen((entry(2, HIGH, b"chosen"),), 0), NOW)
    promise(one, 2)
    propose(one, b"a")
    before = one.uncommitted_bytes
    propose(one, b"displaced")
    assert one.uncommitted_bytes == before


def test_a_chosen_value_is_not_stored_again_in_the_leaders_ballot() -> None:
    one = campaign(started())
    promise(one, 2, *decided(2))
    (write,) = effects(one, PersistAccepted)
    assert [it.ballot for it in write.accepted if it.entry.index == 2] == [DECIDED]


def test_a_leader_that_steps_down_within_a_promise_abandons_its_ballot() -> None:
    """It has discarded the first piece, and would mistake the slots in it for gaps."""
    one = elect(started(FIVE), 2, 3)
    promise(one, 4, Proposal(DECIDED, entry(1, HIGH)), next=2)
    assert (one.role, recipients(one, Prepare)) == ("follower", [])
    one.receive(4, Promise(one.term, 2, (), 0, 1, 0), NOW)
    assert one.role == "follower"


def test_a_candidate_that_learns_of_its_removal_ignores_further_promises() -> None:
    one = campaign(started(successor=voters(2, 3), decided=7))
    promise(one, 2, *decided(8))
    assert one.role == "follower"
    promise(one, 3, *decided(8), next=9)
    assert (one.role, recipients(one, Prepare)) == ("follower", [])


def test_a_removed_leader_that_lacks_compacted_slots_names_no_successor() -> None:
    one = elect(started(successor=voters(2, 3, 4), decided=7), 2, 3)
    promise(one, 4, *decided(21), next=22, base=20)
    for slot in (8, 9):
        sync(one)
        for id in (2, 3):
            one.receive(id, Accepted(one.term, ((slot, slot),), slot), NOW)
    assert (one.role, recipients(one, TimeoutNow)) == ("follower", [])
