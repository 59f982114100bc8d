"""Rounds of faults on a simulated cluster: every fault that began is healed, despite errors."""

import asyncio
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from raycons.config import Roles
from raycons.errors import BadArgument, Unavailable
from raycons.lab.chaos import kinds
from raycons.lab.chaos.faults import is_healthy
from raycons.lab.chaos.kinds import select_kinds
from raycons.lab.chaos.membership import LeadershipTransfer
from raycons.lab.chaos.nodes import NodeReplacement
from raycons.lab.chaos.schedule import PlannedFault, Round
from raycons.lab.chaos.target import running_members
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import ClusterStatus, ReplicaStatus
from raycons.selftest.chaos import rounds
from raycons.selftest.chaos.report import FaultRound
from raycons.selftest.chaos.rounds import Nemesis
from raycons.selftest.chaos.timeline import Timeline

PAIR = Round(
    (PlannedFault("kill", True, 0.5), PlannedFault("deaf", True, 0.5)), hold_s=0.0, rest_s=0.0
)


def status(*serving: int) -> ClusterStatus:
    return ClusterStatus(
        name="fake",
        uuid="",
        leader=1 if 1 in serving else 0,
        term=1,
        commit=1,
        configuration_index=1,
        voters=(1, 2, 3),
        tolerates=1,
        storage="disk",
        transport="tcp",
        reads="read-index",
        replicas=tuple(
            ReplicaStatus(
                id=id, state="serving" if id in serving else "gone", term=1, leader=1, pid=id
            )
            for id in (1, 2, 3)
        ),
    )


class FakeTarget:
    """A cluster that says that these serve, and counts how often its network is healed."""

    name = "fake"

    def __init__(self, *serving: int) -> None:
        self.serving = serving
        self.healed = 0
        self.trouble = ""

    async def status(self) -> ClusterStatus:
        return status(*self.serving)

    async def gateway_error(self, status: ClusterStatus) -> str:
        return self.trouble

    async def heal_members(self) -> None:
        self.healed += 1


class FakeFault:
    """Writes down what is done to it; may refuse."""

    def __init__(self, name: str, done: list[str], refuses: str = "") -> None:
        self._name, self._done, self._refuses = name, done, refuses

    async def inject(self) -> None:
        await self._do("inject")

    async def heal(self) -> None:
        await self._do("lift")

    async def _do(self, what: str) -> None:
        self._done.append(f"{what} {self._name}")
        if what == self._refuses:
            raise Unavailable("nobody answers")


def carried_out(
    monkeypatch: pytest.MonkeyPatch, target: FakeTarget, refuses: dict[str, str]
) -> tuple[FaultRound, list[str]]:
    done: list[str] = []

    def made(planned: PlannedFault, *_: Any) -> tuple[FakeFault, int]:
        return FakeFault(planned.kind, done, refuses.get(planned.kind, "")), 1

    monkeypatch.setattr(rounds, "create_fault", made)
    monkeypatch.setattr(rounds, "RECOVERY_TIMEOUT_S", 0.05)
    monkeypatch.setattr(rounds, "POLL_INTERVAL_S", 0.01)
    whom: Any = target
    carrier = Nemesis(whom, Timeline(), begin=0.0, size=3)
    return asyncio.run(carrier.run_round(PAIR)), done


def test_faults_are_healed_in_the_opposite_order(monkeypatch: pytest.MonkeyPatch) -> None:
    incident, done = carried_out(monkeypatch, FakeTarget(1, 2, 3), {})
    # What a member has to be asked for comes first: it may be dead after the next.
    assert done == ["inject deaf", "inject kill", "lift kill", "lift deaf"]
    assert incident.kinds == ("deaf", "kill")
    assert incident.whole_s is not None
    assert incident.at_leader
    assert incident.note == ""


def test_a_fault_that_does_not_begin_is_noted_and_healed(monkeypatch: pytest.MonkeyPatch) -> None:
    target = FakeTarget(1, 2, 3)
    incident, done = carried_out(monkeypatch, target, {"deaf": "inject"})
    assert done == ["inject deaf", "inject kill", "lift kill", "lift deaf"]
    assert incident.note == "deaf did not begin: nobody answers"
    assert incident.failover_ms is None
    assert target.healed == 1


def test_a_fault_that_cannot_be_had_is_not_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    make = rounds.create_fault

    def refuse(one: PlannedFault, *rest: Any) -> Any:
        if one.kind == "deaf":
            raise Unavailable("not here")
        return make(one, *rest)

    monkeypatch.setattr(rounds, "create_fault", refuse)
    carrier = Nemesis(FakeTarget(1, 2, 3), Timeline(), begin=0.0, size=3)  # type: ignore[arg-type]
    only = Round((PlannedFault("deaf", True, 0.5),), hold_s=0.0, rest_s=0.0)
    incident = asyncio.run(carrier.run_round(only))
    assert incident.kinds == ()
    assert incident.note == "deaf did not begin: not here"


def test_a_fault_that_cannot_be_healed_does_not_keep_the_others_in_place(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    incident, done = carried_out(monkeypatch, FakeTarget(1, 2, 3), {"kill": "lift"})
    assert done[-1] == "lift deaf"
    assert "could not be healed" in incident.note


def test_a_round_does_not_end_well_without_the_gateways(monkeypatch: pytest.MonkeyPatch) -> None:
    target = FakeTarget(1, 2, 3)
    target.trouble = "a gateway does not serve"
    incident, _ = carried_out(monkeypatch, target, {})
    assert incident.whole_s is None
    assert incident.note.endswith("a gateway does not serve")


def test_a_cluster_that_does_not_recover_is_reported_with_its_state(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    incident, _ = carried_out(monkeypatch, FakeTarget(1, 2), {})
    assert incident.whole_s is None
    assert "member 1 serves; 1 is serving, 2 is serving, 3 is gone" in incident.note


def test_a_member_has_one_fault_of_its_network_and_one_of_its_disk_at_a_time() -> None:
    whom: Any = FakeTarget()

    def victim(kind: str, taken: dict[int, list[str]], *, at_leader: bool = True) -> int:
        return kinds.create_fault(PlannedFault(kind, at_leader, 0.0), whom, status(1, 2, 3), taken)[
            1
        ]

    assert victim("deaf", {}) == 1
    assert victim("deaf", {1: ["mute"]}) == 2
    assert victim("deaf", {1: ["hung-disk"]}) == 1
    assert victim("hung-disk", {1: ["slow-disk"], 2: ["bad-disk"]}) == 3
    assert victim("deaf", {}, at_leader=False) == 2
    with pytest.raises(Unavailable, match="without a fault"):
        victim("deaf", {1: ["mute"], 2: ["loss"], 3: ["partition"]})


def test_the_lead_goes_to_no_member_that_has_another_fault() -> None:
    whom: Any = FakeTarget()

    def heir(taken: dict[int, list[str]]) -> int:
        made, _ = kinds.create_fault(
            PlannedFault("transfer", True, 0.0), whom, status(1, 2, 3), taken
        )
        assert isinstance(made, LeadershipTransfer)
        return made.to

    assert heir({}) == 2
    assert heir({2: ["partition"]}) == 3
    with pytest.raises(Unavailable, match="leadership can be transferred"):
        heir({2: ["partition"], 3: ["pause"]})


def test_what_a_cluster_cannot_have_is_refused_by_name_and_left_out_otherwise() -> None:
    plain = ClusterSettings()
    assert "kill" in select_kinds((), plain)
    assert "deaf" not in select_kinds((), plain)
    with pytest.raises(BadArgument, match="'deaf': the cluster was started without"):
        select_kinds(("kill", "deaf"), plain)
    with pytest.raises(BadArgument, match="there is no fault 'flood'; choose from kill"):
        select_kinds(("flood",), plain)
    assert select_kinds(("deaf", "kill"), ClusterSettings(fault_injection=True)) == ("deaf", "kill")
    assert "kill" not in select_kinds((), ClusterSettings(storage="memory"))
    registers = ClusterSettings(protocol="caspaxos")
    assert set(select_kinds((), plain)) - set(select_kinds((), registers)) == {"transfer"}
    with pytest.raises(BadArgument, match="'transfer': caspaxos has no leader"):
        select_kinds(("transfer",), registers)


def test_without_a_leader_faults_hit_the_member_that_clients_use() -> None:
    led = status(1, 2, 3)
    replicas = tuple(msgspec.structs.replace(one, leader=0, term=0) for one in led.replicas)
    registers = msgspec.structs.replace(
        led, protocol="caspaxos", leader=0, term=0, asked=3, replicas=replicas
    )
    whom: Any = FakeTarget()
    assert kinds.create_fault(PlannedFault("deaf", True, 0.0), whom, registers, {})[1] == 3
    assert kinds.create_fault(PlannedFault("deaf", False, 0.0), whom, registers, {})[1] == 1
    assert is_healthy(registers, 3)
    assert not is_healthy(registers, 4)
    assert not is_healthy(msgspec.structs.replace(registers, protocol="raft"), 3)


def test_a_node_is_not_lost_for_good_where_a_majority_lies_on_it() -> None:
    def aim(*nodes: str) -> kinds.FaultContext:
        seen = status(1, 2, 3)
        replicas = tuple(
            msgspec.structs.replace(one, node=node)
            for one, node in zip(seen.replicas, nodes, strict=True)
        )
        spread = msgspec.structs.replace(seen, replicas=replicas)
        target: Any = SimpleNamespace(name="fake", nodes=object())
        return kinds.FaultContext(target, spread, replicas[0], 0.0)

    make = kinds.KINDS["lost-node"].make
    assert isinstance(make(aim("x", "y", "z")), NodeReplacement)
    with pytest.raises(Unavailable, match="replicas 1, 3"):
        make(aim("x", "y", "x"))


def test_where_roles_are_apart_faults_find_all_of_them() -> None:
    roles = Roles(proposers=1, proxies=1, acceptors=1, replicas=1)
    named = ["proposer", "proxy", "acceptor", "replica"]
    seen = status(1)
    members = tuple(
        ReplicaStatus(
            id=id,
            state="serving",
            duty=duty,
            listed="voter" if duty == "acceptor" else "learner",
            term=seen.term if duty != "proxy" else 0,
            leader=1 if duty != "proxy" else 0,
        )
        for id, duty in enumerate(named, 1)
    )
    apart = msgspec.structs.replace(seen, voters=(3,), replicas=members)
    settings = ClusterSettings(protocol="multipaxos", roles=roles)
    assert is_healthy(apart, settings.size)
    assert not is_healthy(msgspec.structs.replace(apart, replicas=members[1:]), settings.size)
    assert [one.duty for one in running_members(apart)] == named
    assert "churn" not in select_kinds((), settings)
    with pytest.raises(BadArgument, match="members in each role"):
        select_kinds(("churn",), settings)
