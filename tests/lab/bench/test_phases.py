"""How an interruption is split into phases, from the members' reports."""

import pytest

from raycons.lab.bench.availability.failover import Interruption, split_into_phases
from raycons.lab.bench.harness.clocks import Alignment
from raycons.lab.bench.measures import Phases
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.runtime.member.monitoring.report import RoleChange

OUTAGE = Interruption(10.0, 10.5)
LOST = 1
ONE_CLOCK = {2: Alignment(), 3: Alignment()}


def change(at_s: float, role: str, leader: int = 0) -> RoleChange:
    return RoleChange(at_s, role, 2, leader, "because")


SINCE_LONG = change(1.0, "follower", LOST)


def status(*told: tuple[RoleChange, ...]) -> ClusterStatus:
    """Of a cluster whose members 1, 2, ... tell of these changes."""
    replicas = tuple(
        ReplicaStatus(id=id, state="serving", role_changes=changes)
        for id, changes in enumerate(told, 1)
    )
    return ClusterStatus(
        name="c", uuid="u", leader=2, term=2, commit=0, configuration_index=0, voters=(1, 2, 3),
        tolerates=0, storage="disk", transport="tcp", reads="read-index", replicas=replicas,
    )  # fmt: skip


def test_the_parts_add_up_to_the_whole() -> None:
    after = status(
        (change(10.01, "pre-candidate"),),  # the lost one, cut off, asks in vain
        (SINCE_LONG, change(10.3, "pre-candidate"), change(10.31, "candidate"),
         change(10.4, "leader", 2), change(11.0, "leader", 2)),
        (SINCE_LONG, change(10.25, "pre-candidate"), change(10.35, "follower")),
    )  # fmt: skip
    parts = split_into_phases(OUTAGE, LOST, after, ONE_CLOCK)
    assert parts == pytest.approx(Phases(0.3, 0.1, 0.1))  # until the winner campaigns
    assert parts is not None
    assert sum(parts) == pytest.approx(OUTAGE.seconds)


def test_a_leader_that_did_not_last_counts_to_the_election() -> None:
    elected_twice = (
        SINCE_LONG, change(10.1, "candidate"), change(10.2, "leader", 2),
        change(10.3, "candidate"), change(10.4, "leader", 2),
    )  # fmt: skip
    assert split_into_phases(OUTAGE, LOST, status((), elected_twice), ONE_CLOCK) == pytest.approx(
        Phases(0.1, 0.3, 0.1)
    )


ELECTION = (change(10.1, "candidate"), change(10.2, "leader", 2))


@pytest.mark.parametrize(
    "after",
    [
        status((), (), (), (SINCE_LONG, *ELECTION)),  # by an unknown clock
        status((), ELECTION),  # what was before is forgotten: perhaps the first to notice
        status((), (SINCE_LONG,), (SINCE_LONG,)),  # nobody was elected
        status((), (SINCE_LONG, change(10.2, "leader", 2))),  # by a campaign from before the fault
        status((), ()),  # a protocol without roles
    ],
)
def test_phases_that_no_member_reports_are_not_guessed(after: ClusterStatus) -> None:
    assert split_into_phases(OUTAGE, LOST, after, ONE_CLOCK) is None


def test_another_hosts_times_are_shifted_and_kept_within_the_interruption() -> None:
    after = status(
        (), (change(900, "follower"), change(909.999, "candidate"), change(910.2, "leader"))
    )
    parts = split_into_phases(OUTAGE, LOST, after, {2: Alignment(-900, error_s=0.002)})
    assert parts == pytest.approx(Phases(0, 0.2, 0.3))
