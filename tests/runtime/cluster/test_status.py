"""The status that is computed from members' answers, and the status of a real cluster."""

import asyncio
import contextlib
import os
import re
import shlex
import socket
from pathlib import Path
from typing import Any

import msgspec
import pytest
import ray
from IPython.core.formatters import DisplayFormatter

import raycons
from raycons.config import MemberSettings, Roles
from raycons.consensus.configuration import Configuration, Peer, Role, duties
from raycons.consensus.shapes import Shape, Sizes, Weights
from raycons.features.api.handle import AsyncCluster
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.cluster.status import (
    is_lost_in_memory,
    leader_status,
    shared_host_warning,
    summarize,
    tolerated_in,
)
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory, is_healthy
from tests.waiting import eventually

CLUSTER_SPEC = ClusterSpec(name="c", uuid="u", secret=b"s", settings=ClusterSettings())
THREE = Configuration(
    peers=tuple(Peer(id, 100 + id, Role.VOTER, host=f"h{id}") for id in (1, 2, 3)), next_id=4
)


def serving(id: int, *, role: str = "follower", term: int = 5, commit: int = 40) -> dict[str, Any]:
    return {
        "id": id,
        "state": "serving",
        "reason": "",
        "opening": 0,
        "role": role,
        "term": term,
        "leader": 1,
        "commit": commit,
        "applied": commit,
        "log_first": 11,
        "log_last": commit,
        "log_bytes": 1000,
        "last_snapshot_bytes": 500,
        "configuration_index": 3,
        "configuration": msgspec.to_builtins(THREE),
        "connections": [2, 3],
        "role_changes": [(7.5, role, term, 1, "because")],
        "pid": 100 + id,
    }


def away(id: int, state: str) -> dict[str, Any]:
    return {"id": id, "state": state, "reason": "because"}


def test_a_member_with_a_configuration_that_the_replicas_skipped_is_named() -> None:
    def notes(slot: int) -> tuple[str, ...]:
        proposer = serving(1, commit=50) | {"duty": "proposer", "configuration_index": slot}
        return summarize(CLUSTER_SPEC, {1: proposer, 2: serving(2) | {"duty": "replica"}}, ()).notes

    [note] = notes(40)
    assert note.startswith("proposer 1 uses a change of members that never took effect")
    assert notes(2) == (note,)
    assert notes(3) == notes(41) == (), "the replica agrees, or is only behind"


def test_a_notebook_displays_a_table_and_the_notes() -> None:
    answers = {1: serving(1, role="leader"), 2: serving(2, commit=30), 3: away(3, "unreachable")}
    status = summarize(CLUSTER_SPEC, answers, ("<b>repairing",))
    html = DisplayFormatter().format(status)[0]["text/html"]
    assert "raft, term 5; survives the loss of no host</caption>" in html
    assert "<td>2</td><td>serving</td><td>follower</td><td></td><td>30</td><td>10</td>" in html
    assert html.count("<tr>") == 4
    assert "</table><p>replica 3: because</p><p>&lt;b&gt;repairing</p>" in html


def test_a_healthy_cluster() -> None:
    answers = {1: serving(1, role="leader"), 2: serving(2), 3: serving(3, commit=30)}
    status = summarize(CLUSTER_SPEC, answers, ())
    assert (status.leader, status.term, status.commit) == (1, 5, 40)
    assert status.voters == (1, 2, 3)
    assert status.tolerates == 1
    third = status.replica(3)
    assert third is not None
    assert (third.lag, third.log_entries, third.snapshot_index) == (10, 20, 10)
    assert third.listed == "voter"
    assert (third.log_bytes, third.last_snapshot_bytes) == (1000, 500)
    assert third.role_changes[0].at_s == 7.5
    assert status.to_dict()["replicas"][0]["connections"] == (2, 3)


@pytest.mark.parametrize(
    ("syncs_s", "slow"),
    [
        ((0.001, 0.3, 0.002), [2]),
        ((0.3, 0.3, 0.002), [1, 2]),
        ((0.001, 0.02, 0.001), []),
        ((0.1, 0.3, 0.1), []),
        ((0.0, 0.3, 0.0), []),
    ],
)
def test_a_disk_that_is_slower_than_the_others_is_named(
    syncs_s: tuple[float, ...], slow: list[int]
) -> None:
    answers = {id: serving(id) | {"sync_s": sync_s} for id, sync_s in enumerate(syncs_s, 1)}
    notes = summarize(CLUSTER_SPEC, answers, ()).notes
    expected = [f"replica {id} has a slow disk: a sync takes 300 ms" for id in slow]
    assert [note.split(",")[0] for note in notes] == expected


def test_kinds_of_losses_are_distinguished() -> None:
    answers = {1: serving(1, role="leader"), 2: away(2, "unreachable"), 4: away(4, "vacant")}
    status = summarize(CLUSTER_SPEC, answers, ("a note",))
    assert status.tolerates == -1  # one of three
    states = {replica.id: (replica.state, replica.listed) for replica in status.replicas}
    assert states == {
        1: ("serving", "voter"),
        2: ("unreachable", "voter"),
        3: ("gone", "voter"),
        4: ("vacant", ""),
    }
    third = status.replica(3)
    assert third is not None
    assert third.host == "h3"
    assert status.notes == ("a note",)


ONE_EACH = Configuration(
    tuple(
        Peer(id, 0, Role.VOTER if duty.accepts else Role.LEARNER, duty=duty)
        for id, duty in enumerate(
            duties(Roles(proposers=1, proxies=1, acceptors=1, replicas=1), 0), 1
        )
    ),
    next_id=5,
)


def test_leadership_cannot_be_transferred_to_an_acceptor(monkeypatch: pytest.MonkeyPatch) -> None:
    async def known(*_: object) -> Configuration:
        return ONE_EACH

    monkeypatch.setattr(AsyncCluster, "_configuration", known)
    monkeypatch.setattr(AsyncCluster, "check_open", lambda _: None)
    with pytest.raises(raycons.errors.BadArgument, match="its role is acceptor; choose a proposer"):
        asyncio.run(AsyncCluster.__new__(AsyncCluster).transfer_leader(3))


def test_the_status_is_available_without_any_proposer() -> None:
    told = {"configuration": msgspec.to_builtins(ONE_EACH)}
    proxy = {name: serving(2)[name] for name in ("id", "state", "configuration_index")}
    answers = {
        2: {**proxy, "connections": [], "duty": "proxy", **told},
        3: {**serving(3), "duty": "acceptor", **told},
        4: {**away(4, "vacant"), "duty": "all"},
    }
    status = summarize(CLUSTER_SPEC, answers, ())
    assert (status.leader, status.commit, status.tolerates) == (0, 40, -1)
    assert [one.duty for one in status.replicas] == ["proposer", "proxy", "acceptor", "replica"]


def test_a_removed_replica_is_not_shown_though_it_has_an_actor() -> None:
    two = Configuration(tuple(peer for peer in THREE.peers if peer.id != 2), next_id=4)
    told = {"configuration": msgspec.to_builtins(two)}
    answers = {id: serving(id, role="leader") | told for id in (1, 3)} | {2: away(2, "retired")}
    assert [each.id for each in summarize(CLUSTER_SPEC, answers, ()).replicas] == [1, 3]


def test_without_anybody() -> None:
    status = summarize(CLUSTER_SPEC, {}, ())
    assert (status.leader, status.replicas, status.tolerates) == (0, (), -1)


def test_while_nobody_answers_the_last_known_members_are_listed() -> None:
    status = summarize(CLUSTER_SPEC, {1: away(1, "unreachable")}, (), known=ONE_EACH)
    assert [each.state for each in status.replicas] == ["unreachable", "gone", "gone", "gone"]
    assert (status.leader, status.voters, status.tolerates) == (0, (3,), -1)


def test_of_two_members_that_claim_to_lead_the_newer_is_shown() -> None:
    answers = {1: serving(1, role="leader", term=5), 2: serving(2, role="leader", term=6)}
    assert leader_status(answers) is answers[2]
    assert leader_status({3: serving(3)}) is None


def test_without_a_leader_the_status_uses_the_newest_configuration_of_a_quorum() -> None:
    def said(epoch: int) -> dict[str, Any]:
        return {
            "role": "acceptor",
            "protocol": "caspaxos",
            "configuration": msgspec.to_builtins(THREE),
            "configuration_index": epoch,
        }

    answers = {1: said(4), 2: said(6), 3: {"state": "unreachable"}}
    assert leader_status(answers) is answers[2]
    assert leader_status({1: said(4), 2: {"state": "gone"}}) is None


def test_roles_apart_tolerate_what_the_weakest_of_them_does() -> None:
    roles = duties(Roles(proposers=2, proxies=3, acceptors=5, replicas=2), 0)
    configuration = Configuration(
        tuple(
            Peer(id, 0, Role.VOTER if duty.accepts else Role.LEARNER, duty=duty)
            for id, duty in enumerate(roles, 1)
        ),
        next_id=13,
    )
    assert tolerated_in(configuration, configuration.ids) == 1  # a proposer, or a replica
    assert tolerated_in(configuration, configuration.ids - {1}) == 0
    assert tolerated_in(configuration, configuration.ids - {11, 12}) == -1


def on_hosts(hosts: str) -> Configuration:
    peers = tuple(Peer(id, 0, Role.VOTER, host=host) for id, host in enumerate(hosts, 1))
    return Configuration(peers, next_id=len(peers) + 1)


@pytest.mark.parametrize(
    ("hosts", "machines", "survived"),
    [("abc", 3, 1), ("aab", 2, 0), ("aaa", 1, 0), ("abcde", 5, 2), ("aabbc", 3, 1), ("a", 1, 0)],
)
def test_a_machine_takes_all_its_members_along(hosts: str, machines: int, survived: int) -> None:
    members = on_hosts(hosts)
    answers = {
        id: {**serving(id, role="leader"), "configuration": msgspec.to_builtins(members)}
        for id in members.ids
    }
    status = summarize(CLUSTER_SPEC, answers, ())
    assert (status.machines, status.tolerates_machines) == (machines, survived)
    told = shared_host_warning("prod", members)
    assert bool(told) == (survived < status.tolerates)
    if told:
        assert f"the loss of {survived or 'no'} host" in told
        assert f"{len(hosts)} members are on {machines}" in told


def test_joint_configurations_tolerate_what_both_halves_do() -> None:
    peers = tuple(
        Peer(id, 0, Role.VOTER if id > 2 else Role.LEARNER, leaving=id < 4) for id in range(1, 6)
    )
    joint = Configuration(peers, next_id=6)
    assert tolerated_in(joint, frozenset({1, 2, 3, 4, 5})) == 1
    assert tolerated_in(joint, frozenset({1, 2, 3, 4})) == 0
    assert tolerated_in(joint, frozenset({1, 2, 3})) == -1


@pytest.mark.parametrize(
    ("shape", "healthy", "losses"),
    [
        (Sizes(4, 2), {1, 2, 3, 4, 5}, 1),
        (Sizes(4, 2), {1, 2, 3}, -1),  # who leads goes on, but nobody else could be elected
        (Sizes(1, 5), {1, 2, 3, 4, 5}, 0),
        (Weights(((1, 3), (2, 1), (3, 1), (4, 1), (5, 1))), {1, 2, 3, 4, 5}, 1),
        (Weights(((1, 3), (2, 1), (3, 1), (4, 1), (5, 1))), {2, 3, 4, 5}, 0),
    ],
)
def test_losses_are_counted_by_the_quorums(shape: Shape, healthy: set[int], losses: int) -> None:
    peers = tuple(Peer(id, 0, Role.VOTER) for id in range(1, 6))
    members = Configuration(peers, next_id=6, shape=shape)
    assert tolerated_in(members, frozenset(healthy)) == losses


def test_a_memory_cluster_is_lost_once_a_majority_has_lost_its_data() -> None:
    one = {1: serving(1)}
    assert is_lost_in_memory(one | {2: away(2, "vacant"), 3: away(3, "vacant")})
    assert is_lost_in_memory(one | {2: away(2, "vacant")})  # the third has no actor at all
    assert not is_lost_in_memory(one | {2: away(2, "vacant"), 3: away(3, "unreachable")})
    assert not is_lost_in_memory(one | {2: serving(2)})
    assert is_lost_in_memory({1: away(1, "vacant"), 2: away(2, "gone")})
    assert not is_lost_in_memory({1: away(1, "vacant"), 2: away(2, "opening")})
    assert is_lost_in_memory({})


def test_memory_is_not_lost_while_a_leader_may_live() -> None:
    flexible = msgspec.structs.replace(THREE, shape=Sizes(prepare=3, accept=1))
    alone = serving(1) | {"configuration": msgspec.to_builtins(flexible)}
    assert not is_lost_in_memory({1: alone, 2: away(2, "vacant"), 3: away(3, "vacant")})


@pytest.mark.parametrize("storage", ["disk", pytest.param("memory", marks=pytest.mark.long)])
def test_a_member_without_a_port_says_so_and_serves_when_one_is_free(
    cluster_factory: ClusterFactory, storage: str
) -> None:
    ports = range(23530, 23533)
    with contextlib.closing(socket.create_server(("", ports[1]))):
        cluster = cluster_factory.start(
            replicas=3, storage=storage, port_range=(ports[0], ports[-1])
        )
        [away] = [each for each in cluster.status().replicas if each.state != "serving"]
        assert away.state == "failed"
        assert "no free port" in away.reason
        assert f"{ports[0]} to {ports[-1]}" in away.reason
    eventually(is_healthy(cluster), within_s=20, what="all three serve")


def log_of(cluster_factory: ClusterFactory, id: int) -> Path:
    """A member's log: where Ray keeps those of its workers, under the member's name."""
    directory = Path(ray._private.worker._global_node.get_session_dir_path()) / "logs"
    [path] = directory.glob(f"raycons-*{cluster_factory.name}-replica-{id}.log")
    return path


def role_changes(log: Path) -> list[dict[str, str]]:
    """The fields of each line that tells of a change of role."""
    lines = [line for line in log.read_text().splitlines() if " event=role-changed " in line]
    return [
        dict(word.split("=", 1) for word in shlex.split(line[line.index("event=") :]))
        for line in lines
    ]


def test_running_members_report_their_whole_status(
    cluster_factory: ClusterFactory, recordings: Recordings
) -> None:
    cluster = cluster_factory.start(
        member=MemberSettings(log_limit_bytes=20_000, write_behind_s=0.05)
    )
    kv = recordings.wrap(cluster.kv())
    kv.put("key", bytes(15_000))
    kv.put("key", bytes(15_000))

    def settled() -> bool:
        kv.put("small", b"v")  # the log is cut when something is done
        replicas = cluster.status().replicas
        cut = all(each.snapshot_index > 0 and each.log_bytes < 20_000 for each in replicas)
        return cut and all(each.lag == 0 for each in replicas)

    eventually(settled, within_s=20, what="every log is cut, and nobody lags")
    status = cluster.status()
    [leader] = [each for each in status.replicas if each.role == "leader"]
    assert leader.id == status.leader
    for each in status.replicas:
        assert (each.state, each.reason, each.listed) == ("serving", "", "voter")
        assert each.role == ("leader" if each is leader else "follower")
        assert (each.term, each.leader) == (status.term, leader.id)
        assert 3 <= each.applied <= each.commit <= status.commit
        assert 0 < each.snapshot_index <= each.applied
        assert each.snapshot_index + each.log_entries >= each.commit
        assert 0 <= each.log_bytes < each.store_bytes
        assert each.last_snapshot_bytes == 0  # none was needed; see `test_metrics`
        assert each.connections == tuple({1, 2, 3} - {each.id})
        assert each.version == raycons.__version__
        assert each.incarnation == 1
        assert each.niceness == os.nice(0)
        assert re.fullmatch(r"[\d.]+:\d+", each.address)
    assert len({each.pid for each in status.replicas} - {os.getpid()}) == 3

    # Two changes of role that were asked for, and their reasons in the logs of both sides.
    heir = next(each for each in status.replicas if each is not leader)
    cluster.transfer_leader(to=heir.id)
    eventually(
        lambda: {each.leader for each in cluster.status().replicas} == {heir.id},
        within_s=10,
        what="all know the new leader",
    )
    term = cluster.status().term
    won = role_changes(log_of(cluster_factory, heir.id))[-1]
    assert (won["role"], won["term"], won["leader"]) == ("leader", str(term), str(heir.id))
    reasons = [change["reason"] for change in role_changes(log_of(cluster_factory, heir.id))]
    assert reasons[-2:] == ["campaigning, asked by the leader", "elected"]
    *_, first, last = role_changes(log_of(cluster_factory, leader.id))
    assert first["role"] == "follower"
    # The heir's question for its vote, or the word of the one who voted already.
    assert re.fullmatch(rf"replica \d (campaigns|is) in term {term}", first["reason"])
    assert (last["leader"], last["reason"]) == (str(heir.id), f"replica {heir.id} leads")


def test_a_short_election_timeout_is_noted_once_even_without_a_leader() -> None:
    answers = {id: {**serving(id), "timeout_warning": "too short"} for id in (1, 2)}
    assert summarize(CLUSTER_SPEC, {**answers, 3: serving(3)}, ()).notes == ("too short",)
