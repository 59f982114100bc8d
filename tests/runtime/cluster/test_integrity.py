"""What `status --verify` concludes from the members' answers, and what it advises."""

import asyncio
import re
from dataclasses import dataclass
from typing import Any

import msgspec
import pytest

from raycons.consensus.configuration import Configuration, Duty, Peer, Role
from raycons.errors import Unavailable
from raycons.runtime.cluster import integrity_check
from raycons.runtime.cluster.integrity import IntegrityReport
from raycons.runtime.cluster.integrity_check import IntegrityCheck
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.runtime.member.protocol import CheckStore, DigestAt


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, seconds in {"POLL_S": 0.001, "REACH_S": 0.01, "CATCH_UP_S": 0.3}.items():
        monkeypatch.setattr(integrity_check, name, seconds)


@dataclass
class Member:
    """Answers as a member does. With each request, it applies `rate` entries, up to `end`."""

    store: str = "done"
    data: str = "a"
    applied: int = 100
    rate: int = 0
    end: int = 10**9
    state: str = "serving"
    version: str = "0.10.0"
    duty: Duty = Duty.ALL
    reaches_quorum: bool = True
    rejects: tuple[int, ...] = ()  # the members whose stores it takes for old copies
    answers: int = 10**9  # before it hangs
    index: int = -1
    is_in_time: bool = False

    def answer(self, verify: Any) -> dict[str, Any]:
        if type(verify) is CheckStore:
            return {
                "check": self.store,
                "detail": "bad block" * (self.store != "done"),
                "folder": "/f",
            }
        assert type(verify) is DigestAt and self.duty.applies
        self.applied = min(self.applied + self.rate, self.end)
        if verify.index != self.index:
            self.index, self.is_in_time = verify.index, verify.index >= self.applied
        if self.is_in_time and self.applied >= self.index:
            return {"check": "done", "detail": f"{self.data}{self.index}", "applied": self.applied}
        return {"check": "waiting" if self.is_in_time else "missed", "applied": self.applied}


def check(
    *members: Member, protocol: str = "raft", timeout_s: float = 60, tolerates: int = 1
) -> IntegrityReport:
    """Replica 1 leads."""
    by_id = dict(enumerate(members, 1))
    peers = [
        Peer(id, 0, Role.VOTER if each.duty.accepts else Role.LEARNER, duty=each.duty)
        for id, each in by_id.items()
    ]
    configuration = Configuration(tuple(peers), len(peers) + 1)
    replicas = [
        ReplicaStatus(
            id=id,
            state=each.state,
            listed="voter",
            version=each.version,
            duty=each.duty.name.lower(),
            hostname=f"host-{id}",
            pid=100 + id,
        )
        for id, each in by_id.items()
    ]
    status = ClusterStatus(
        **dict.fromkeys(("uuid", "storage", "transport", "reads"), ""),
        **dict.fromkeys(("leader", "term", "commit", "configuration_index"), 1),
        tolerates=tolerates,
        name="prod",
        protocol=protocol,
        voters=tuple(configuration.voters),
        replicas=tuple(replicas),
    )

    async def inspect(id: int, verify: Any = None, archive: Any = None, **_: Any) -> dict[str, Any]:
        by_id[id].answers -= 1
        if by_id[id].answers < 0:
            raise Unavailable("no answer")
        if verify is not None:
            assert protocol != "caspaxos" or type(verify) is CheckStore
            return by_id[id].answer(verify)
        if archive is None:
            return {
                "id": id,
                "configuration": msgspec.to_builtins(configuration),
                "configuration_index": 1,
                "opening": 7,
                "rejects": {str(peer): (7, "an old copy") for peer in by_id[id].rejects},
            }
        if not by_id[id].reaches_quorum:
            raise Unavailable("no leader")
        return {"applied": by_id[id].applied}

    return asyncio.run(IntegrityCheck(status, inspect).run(timeout_s))


def results(report: IntegrityReport) -> list[str]:
    return [f"{each.store}, {each.comparison}" for each in report.members]


def steps(report: IntegrityReport) -> list[str]:
    return [line.strip() for line in report.advice if line.startswith(" ")]


@pytest.mark.parametrize("writes", [{}, {"rate": 1}, {"rate": 5000}, {"rate": 50, "end": 250}])
def test_an_index_is_found_whether_writes_are_absent_steady_or_end(writes: dict[str, Any]) -> None:
    report = check(Member(**writes), Member(**writes), Member(**writes))
    assert results(report) == ["intact, agrees"] * 3
    assert report.ok and not report.advice


@pytest.mark.slow
@pytest.mark.parametrize(
    ("odd", "store", "reason"),
    [
        (Member(applied=40, reaches_quorum=False), "intact", "behind: it has applied 40 of 100"),
        (Member(version="0.9.0", data="b"), "intact", "older release, 0.9.0"),
        (Member(state="gone"), "not read", "it is gone"),
    ],
)
def test_a_member_that_cannot_be_compared_is_no_finding(
    odd: Member, store: str, reason: str
) -> None:
    report = check(Member(), Member(), odd)
    assert results(report) == ["intact, agrees", "intact, agrees", f"{store}, not compared"]
    assert reason in report.members[2].reason
    assert report.ok


@pytest.mark.slow
def test_a_single_state_agrees_with_nothing() -> None:
    report = check(Member(), Member(applied=1, reaches_quorum=False), Member(state="gone"))
    assert (report.ok, report.index, report.members[0].comparison) == (True, None, "not compared")


def test_a_disagreement_blames_no_side_and_replaces_nobody() -> None:
    report = check(Member(), Member(data="b"), Member(), Member(store="damaged"))
    assert (report.ok, report.disagreement, report.damaged) == (False, ((1, 3), (2,)), (4,))
    assert results(report)[:3] == ["intact, disagrees"] * 3
    assert "replicas 1 and 3 against replica 2" in report.advice[0]
    assert not steps(report)


@pytest.mark.slow
def test_entries_that_only_one_member_has_applied_are_a_disagreement_in_an_idle_cluster() -> None:
    report = check(Member(applied=12), Member(applied=12), Member(applied=30))
    assert (report.ok, report.disagreement) == (False, ((1, 2), (3,)))


@pytest.mark.slow
@pytest.mark.parametrize("rejects", [(2,), (2, 3)])
def test_a_member_that_is_behind_because_it_rejects_others_may_hold_lost_writes(
    rejects: tuple[int, ...],
) -> None:
    witness = Member(applied=40, reaches_quorum=False, rejects=rejects)
    report = check(witness, Member(), Member(), Member(store="damaged"))
    assert (report.ok, report.unfinished, report.disagreement) == (False, (1,), ())
    assert re.search("replica 1 against replicas? 2.*don't replace or delete", report.advice[0])
    assert "--from-store" in report.advice[1] and not steps(report)


def test_a_rejection_between_caspaxos_members_is_never_settled() -> None:
    report = check(Member(rejects=(2, 3)), Member(), Member(), protocol="caspaxos")
    assert not report.ok and "--from-store" not in str(report.advice)


@pytest.mark.slow
def test_a_rejection_is_no_finding_if_the_states_agree_or_its_store_has_left() -> None:
    assert check(Member(rejects=(2,)), Member(), Member()).ok
    assert check(Member(applied=40, reaches_quorum=False, rejects=(9,)), Member(), Member()).ok


@pytest.mark.parametrize("answers", range(4))
def test_a_member_that_hangs_during_the_check_does_not_pass(answers: int) -> None:
    report = check(Member(), Member(), Member(answers=answers))
    assert (report.ok, report.unfinished) == (False, (3,))
    assert report.members[2].reason == "it is not responding"


def test_damaged_members_are_replaced_one_at_a_time_from_one_that_has_passed() -> None:
    report = check(Member(store="damaged"), Member(store="damaged"), Member())
    assert (report.ok, report.damaged) == (False, (1, 2))
    assert steps(report) == [
        "raycons members transfer 3 --name prod",
        "raycons members add --name prod",
        "raycons members remove 1 --name prod",
    ]


@pytest.mark.parametrize(("protocol", "third"), [("raft", "gone"), ("caspaxos", "serving")])
def test_nobody_is_replaced_if_too_few_have_passed(protocol: str, third: str) -> None:
    members = Member(store="damaged"), Member(store="damaged"), Member(state=third)
    report = check(*members, protocol=protocol)
    assert "could cost the quorum" in report.advice[0]
    assert not steps(report)


def test_caspaxos_members_only_read() -> None:
    report = check(Member(), Member(store="damaged"), Member(), protocol="caspaxos")
    assert results(report) == [f"{it}, not compared" for it in ("intact", "damaged", "intact")]
    assert [step.split()[2] for step in steps(report)] == ["add", "remove"]


def test_with_separate_roles_only_replicas_are_compared() -> None:
    duties = [Duty.PROPOSER, *[Duty.ACCEPTOR] * 3, *[Duty.REPLICA] * 2]
    members = [Member(duty=duty) for duty in duties]
    members[1].store = "damaged"
    report = check(*members, protocol="multipaxos")
    assert [each.id for each in report.members if each.comparison == "agrees"] == [5, 6]
    assert "on host-2, move /f" in steps(report)[0] and "process 102" in steps(report)[1]


@pytest.mark.parametrize(("state", "store"), [("retired", "retired"), ("vacant", "lost")])
def test_a_member_that_has_no_usable_store_is_a_finding(state: str, store: str) -> None:
    report = check(Member(), Member(), Member(state=state), tolerates=0)
    assert (report.ok, report.damaged, report.members[2].store) == (False, (3,), store)
    assert "The supervisor replaces replica 3" in report.advice[0] and not steps(report)


def test_no_replacement_is_promised_without_a_quorum() -> None:
    report = check(Member(), Member(state="vacant"), Member(state="retired"), tolerates=-1)
    assert (report.ok, report.damaged) == (False, (2, 3))
    assert "cannot replace replicas 2 and 3" in report.advice[0]


@pytest.mark.slow
def test_a_check_that_does_not_finish_fails_and_keeps_its_findings() -> None:
    report = check(*(Member(store=it) for it in ("running", "failed", "damaged")), timeout_s=0.5)
    assert (report.ok, report.unfinished, report.damaged) == (False, (1, 2), (3,))


def test_a_store_that_was_not_read_because_its_member_has_failed_does_not_pass() -> None:
    report = check(Member(), Member(), Member(state="failed"))
    assert (report.ok, report.unfinished, report.damaged) == (False, (3,), ())
    assert results(report) == ["intact, agrees", "intact, agrees", "not read, not compared"]
    assert "it is failed" in report.members[2].reason and "replica 3" in report.advice[0]


def test_a_cluster_in_which_no_member_serves_does_not_pass() -> None:
    with pytest.raises(Unavailable, match="no member"):
        check(Member(state="failed"))
