"""A short campaign with CASPaxos, and the rare events that it must reach."""

import msgspec
import pytest

from raycons.consensus.configuration import Configuration, Peer, Role
from raycons.consensus.paxos.caspaxos import acceptor, proposer, rounds, window
from raycons.consensus.paxos.caspaxos.messages import Accepted, CarryOn
from raycons.consensus.paxos.messages import NO_BALLOT, Ballot
from raycons.lab.simulation.world import Violation
from raycons.runtime.member.caspaxos import backlog, read_pacing, service
from raycons.runtime.state_machines.kv.commands import Delete, DeleteDone, Put, PutDone
from raycons.runtime.state_machines.register import RegisterRecord, Request, Session
from raycons.selftest.mutants.register_scenarios import deleting_registers
from raycons.selftest.simulation.campaign import CampaignResult, simulate
from raycons.selftest.simulation.caspaxos.chains import Proposal, RegisterChain
from raycons.selftest.simulation.caspaxos.invariants import RegisterInvariants
from raycons.selftest.simulation.caspaxos.run import RegisterRun
from raycons.selftest.simulation.caspaxos.scenario import draw_register_scenario
from raycons.selftest.simulation.determinism import check_determinism
from tests.scheduling import JOBS
from tests.selftest.seeds import first_seed, replay

FIRST_SEEDS = 10
SECONDS = 5.0
MORE_SEEDS = 200

# What must have happened in a campaign that proves something, at the least for each seed.
LEAST_PER_SEED = {
    "chosen": 40,
    "messages": 1000,
    "short rounds": 20,
    "quick reads": 10,
    "refused rounds": 10,
    "fault crash": 0.3,
    "fault partition": 0.3,
    "fault reset": 0.3,
    "fault membership": 0.1,
    "configuration": 0.5,
    "collected": 0.5,
    "erased": 0.5,
    "result OutcomeUnknown": 0.5,
    "result PutDone": 10,
    "result SwapDone": 10,
    "result DeleteDone": 5,
    "result RangeDone": 10,
}


def check(campaign: CampaignResult) -> None:
    for finding in campaign.violations:
        story = "\n".join(finding.story[-40:])
        pytest.fail(f"{story}\n{finding.invariant}: {finding.message}\nreplay: {finding.replay}")
    for name, least in LEAST_PER_SEED.items():
        assert campaign.coverage.get(name, 0) >= least * campaign.seeds, (
            f"too little of {name!r}; {replay(campaign)}"
        )


@pytest.mark.slow
def test_a_short_campaign_finds_nothing_in_a_world_full_of_faults() -> None:
    campaign = simulate("caspaxos", FIRST_SEEDS, seconds=SECONDS, jobs=1)
    check(campaign)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(FIRST_SEEDS, marks=pytest.mark.slow),
        pytest.param(MORE_SEEDS, marks=pytest.mark.long),
    ],
)
def test_a_campaign_in_which_values_count_as_large(
    monkeypatch: pytest.MonkeyPatch, seeds: int
) -> None:
    for module in (acceptor, proposer, rounds, backlog, service):
        monkeypatch.setattr(module, "SMALL_BYTES", 100)
    monkeypatch.setattr(window, "WINDOW_BYTES", 1000)
    monkeypatch.setattr(backlog, "BATCH_BYTES", 2000)
    monkeypatch.setattr(backlog, "BACKLOG_BYTES", 8000)
    monkeypatch.setattr(read_pacing, "ANSWER_BYTES", 500)
    monkeypatch.setattr(read_pacing, "RESERVED_BYTES", 500)
    monkeypatch.setattr(service, "SMALL_ANSWER_BYTES", 100)
    monkeypatch.setattr(service, "MAX_WAITING_BYTES", 4000)
    campaign = simulate("caspaxos", seeds, seconds=SECONDS, jobs=1)
    check(campaign)
    assert campaign.coverage["sent TooLarge"]


def test_distant_members_do_not_keep_interrupting_each_others_collections() -> None:
    drawn = deleting_registers(draw_register_scenario(0))
    far = msgspec.structs.replace(drawn, rtt_s=0.3, timeout_s=10.0, voters=5, clients=1, rates={})
    result = RegisterRun(0, far).execute(SECONDS)
    assert result.violation is None
    assert result.time_s < 120


@pytest.mark.slow
def test_the_healed_quorum_covers_a_removal_that_outlives_its_order() -> None:
    result = RegisterRun(1_798_757_189).execute(20.0)
    assert result.violation is None
    assert result.coverage["core healed"] and result.coverage["order RemoveReplica OutcomeUnknown"]


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_a_long_campaign_finds_nothing_and_misses_nothing() -> None:
    campaign = simulate("caspaxos", MORE_SEEDS, first_seed(FIRST_SEEDS), jobs=JOBS)
    check(campaign)
    assert campaign.never_reached == [], replay(campaign)


@pytest.mark.usefixtures("processes")
def test_a_seed_leads_to_the_same_run_in_every_process() -> None:
    assert check_determinism(range(3), 2.0, "caspaxos") == []


KEY = b"k"
FIRST, SECOND, THIRD = Ballot(1, 1, 0), Ballot(2, 2, 0), Ballot(3, 1, 0)
JOINT, SETTLED = 2, 3  # epochs in which member 4 leaves


def proposal(
    base: Ballot, value: bytes | None, number: int, *, epoch: int = 1, erased: int = 0
) -> Proposal:
    """Session `number` changes the value, or deletes it."""
    operation = Delete(KEY) if value is None else Put(KEY, value)
    outcome = DeleteDone(number, 1) if value is None else PutDone(number)
    session = Session(number, 1, ())
    record = msgspec.msgpack.encode(RegisterRecord(value, number, number, 1, (session,)))
    request = Request(operation, number, number, 0, 1)
    return Proposal(base, record, [request], [outcome], epoch, erased)


def chain(*proposals: tuple[Ballot, Proposal]) -> RegisterChain:
    one = RegisterChain(KEY, max_value_bytes=8)
    for ballot, change in proposals:
        one.propose(ballot, change)
    return one


def test_a_chain_that_parts_is_seen() -> None:
    one = chain(
        (FIRST, proposal(NO_BALLOT, b"a", 1)),
        (SECOND, proposal(FIRST, b"b", 2)),
        (THIRD, proposal(FIRST, b"c", 3)),
    )
    assert one.on_chosen(SECOND) == [b"a", b"b"]
    assert one.on_chosen(FIRST) == []
    with pytest.raises(Violation, match="one-chain"):
        one.on_chosen(THIRD)


def test_a_proposal_of_an_earlier_epoch_above_a_chosen_one_is_seen() -> None:
    late, early = proposal(NO_BALLOT, b"a", 1), proposal(NO_BALLOT, b"b", 2, epoch=SETTLED)
    with pytest.raises(Violation, match="ballots-rise-with-epochs"):
        chain((SECOND, late), (FIRST, early)).on_chosen(FIRST)
    one = chain((FIRST, early))
    one.on_chosen(FIRST)
    with pytest.raises(Violation, match="ballots-rise-with-epochs"):
        one.propose(SECOND, late)


def test_a_change_of_voters_that_leaves_out_a_proposed_key_is_seen() -> None:
    invariants = RegisterInvariants(max_value_bytes=8)
    invariants.on_configuration_adopted(1, config_manager(1, 2, 3, 4))
    invariants.on_proposed(KEY, FIRST, proposal(NO_BALLOT, b"a", 1))
    invariants.on_configuration_adopted(JOINT, config_manager(1, 2, 3, leaving=4))
    with pytest.raises(Violation, match="ballots-rise-with-epochs"):
        invariants.on_configuration_adopted(SETTLED, config_manager(1, 2, 3))


def test_a_proposal_must_cover_the_erasure_of_its_own_key_only() -> None:
    """One order erases several keys, and names the highest stamp of all."""
    invariants = RegisterInvariants(max_value_bytes=8)
    invariants.on_configuration_adopted(1, config_manager(1, 2, 3))
    invariants.on_proposed(KEY, FIRST, proposal(NO_BALLOT, b"a", 1))
    invariants.on_proposed(KEY, SECOND, proposal(FIRST, None, 2))
    for id in (1, 2, 3):
        invariants.on_sent(id, Accepted(KEY, SECOND))
    invariants.on_sent(1, CarryOn(((KEY, SECOND),), 99, 1))
    invariants.on_proposed(KEY, THIRD, proposal(NO_BALLOT, b"c", 3, erased=2))
    with pytest.raises(Violation, match="erasures-are-known"):
        invariants.on_proposed(KEY, Ballot(4, 1, 0), proposal(NO_BALLOT, b"d", 4, erased=1))


def test_a_value_is_chosen_once_a_read_finds_it_on_a_quorum_that_a_voter_left() -> None:
    invariants = RegisterInvariants(max_value_bytes=8)
    invariants.on_configuration_adopted(JOINT, config_manager(1, 2, 3, leaving=4))
    invariants.on_proposed(KEY, FIRST, proposal(NO_BALLOT, b"a", 1, epoch=JOINT))
    for id in (1, 2):
        invariants.on_sent(id, Accepted(KEY, FIRST))
    invariants.on_answer(KEY, FIRST, JOINT)
    assert invariants.chain(KEY).head == NO_BALLOT  # two of the four old voters are too few
    invariants.on_configuration_adopted(SETTLED, config_manager(1, 2, 3))
    invariants.on_answer(KEY, FIRST, SETTLED)
    assert invariants.chain(KEY).head == FIRST


def config_manager(*voters: int, leaving: int = 0) -> Configuration:
    """All stay but `leaving`, if there is one."""
    staying = [Peer(id, id, Role.VOTER, leaving=bool(leaving)) for id in voters]
    going = [Peer(leaving, leaving, Role.LEARNER, leaving=True)] if leaving else []
    return Configuration((*staying, *going), 9)
