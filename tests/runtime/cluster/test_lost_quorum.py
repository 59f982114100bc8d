"""When a cluster is known to have lost too many stores, and what the operator is told."""

import re
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from raycons.config import Roles
from raycons.consensus.configuration import Configuration, Peer, Role, duties
from raycons.consensus.shapes import Sizes
from raycons.runtime.cluster.hosts import HostReport, StoreReport
from raycons.runtime.cluster.lost_quorum import lost_by_stop_note, lost_quorum_note
from raycons.runtime.cluster.settings import ClusterSettings
from raycons.runtime.member.monitoring.report import replica_status
from tests.consensus.test_contract import play
from tests.deploy.commands import check
from tests.runtime.cluster.test_status import CLUSTER_SPEC, THREE, away, serving

COMMAND = "`raycons backup FILE --from-store '/my data/c/replica-1'`"


def member(id: int, configuration: Configuration = THREE, **more: Any) -> dict[str, Any]:
    return serving(id, **more) | {
        "configuration": msgspec.to_builtins(configuration),
        "folder": f"/my data/c/replica-{id}",
        "hostname": f"node{id}",
    }


def note(*statuses: dict[str, Any], hosts: tuple[HostReport, ...] = (), **settings: Any) -> str:
    spec = replace(CLUSTER_SPEC, settings=ClusterSettings(**settings))
    return lost_quorum_note(spec, {said["id"]: said for said in statuses}, hosts)


def host(id: str, *stores: StoreReport) -> HostReport:
    return HostReport(host=id, node=id, hostname=id, root="/data", stores=stores)


@pytest.mark.parametrize("role", ["follower", "leader"])
def test_the_note_names_the_survivor_and_commands_that_exist(role: str) -> None:
    said = note(member(1, role=role), away(2, "vacant"), away(3, "retired"))
    assert f"save replica 1 on node1 with {COMMAND}" in said
    assert said.endswith("replica 2: because; replica 3: because")
    for command in re.findall("`(.*?)`", said):
        check(command)


@pytest.mark.parametrize("state", ["unreachable", "gone", "failed", "opening", "outdated"])
def test_a_member_that_may_return_is_not_lost(state: str) -> None:
    assert not note(member(1), away(2, "vacant"), away(3, state))


def test_a_member_without_an_actor_is_lost_only_if_its_host_lacks_the_store() -> None:
    def with_third(*hosts: HostReport) -> str:
        return note(member(1), hosts=(host("h2"), *hosts))

    intact = StoreReport(path="", id=3, uuid=CLUSTER_SPEC.uuid)
    assert "replica 3: its store is no longer in /data on h3" in with_third(host("h3"))
    assert with_third(host("h3", replace(intact, uuid="another cluster")))
    assert not with_third()
    assert not with_third(host("h3", intact))
    assert not with_third(host("h3"), host("h4", intact)), "it was moved"
    assert not with_third(host("h3", StoreReport(path="", problem="too many open files")))


def test_an_outdated_configuration_proves_nothing() -> None:
    assert not note(member(1), away(2, "vacant"), away(3, "vacant"), away(4, "opening"))
    assert not note(member(4, Configuration((), 1)), away(2, "vacant"))


def test_a_leader_continues_without_a_quorum_of_phase_one() -> None:
    flexible = replace(THREE, shape=Sizes(3, 1))
    assert not note(member(1, flexible, role="leader"), away(2, "vacant"))
    assert note(member(1, flexible), away(2, "vacant"))


def test_with_separate_roles_the_most_advanced_replica_is_named() -> None:
    roles = duties(Roles(proposers=2, proxies=0, acceptors=1, replicas=2), 0)
    peers = tuple(
        Peer(id, id, Role.VOTER if duty.accepts else Role.LEARNER, duty=duty)
        for id, duty in enumerate(roles, 1)
    )
    apart = Configuration(peers, 6)
    others = [member(id, apart, commit=commit) for id, commit in ((3, 50), (4, 30), (5, 40))]
    assert not note(away(1, "vacant"), *others)
    assert "save replica 5 on" in note(away(1, "vacant"), away(2, "vacant"), *others)
    without_keys = note(*(away(id, "vacant") for id in (1, 2, 4, 5)), others[0])
    assert "restore a backup" in without_keys
    assert "--from-store" not in without_keys


FIVE = Configuration(tuple(Peer(id, id, Role.VOTER) for id in range(1, 6)), 6)
THREE_LOST = [away(id, "vacant") for id in (3, 4, 5)]


def ending(id: int, term: int, index: int, commit: int = 1) -> dict[str, Any]:
    newest = {"log_last": index, "newest_entry": {"term": term, "index": index}}
    return member(id, FIVE, commit=commit) | newest


@pytest.mark.parametrize(
    ("older", "newer"), [((1, 30), (2, 9)), ((2, 8, 8), (2, 9)), ((2, 9, 3), (2, 9, 4))]
)
def test_survivors_are_ranked_by_term_then_index_then_commit(
    older: tuple[int, ...], newer: tuple[int, ...]
) -> None:
    said = note(ending(1, *older), ending(2, *newer), *THREE_LOST)
    assert "save replica 2 on" in said and "later writes" not in said


@pytest.mark.parametrize("other", [away(1, "unreachable"), member(1, FIVE, commit=99)])
def test_a_survivor_that_cannot_be_ranked_is_named_too(other: dict[str, Any]) -> None:
    said = note(other, ending(2, 2, 9), *THREE_LOST)
    assert "save replica 2 on" in said and "Replicas [1] may have later writes" in said


def test_a_replica_reports_what_survivors_are_ranked_by() -> None:
    world = play("cluster 3", "elect 1", "partition 1 | 2 3", "propose 1 a").world
    assert replica_status(world.replica(1), 0)["newest_entry"] == {"term": 1, "index": 2}


def test_the_advice_fits_the_cluster() -> None:
    lost = away(2, "vacant"), away(3, "vacant")
    assert not note(member(1), *lost, protocol="caspaxos")
    assert not note(member(1), *lost, storage="memory")
    assert "--archive s3://b`" in note(member(1) | {"archive": {"url": "s3://b"}}, *lost)
    assert "--from-store FOLDER" in note(serving(1), *lost), "it has not reported its folder"


def test_a_stop_loses_data_if_the_quorum_needs_members_without_files() -> None:
    def stop(*statuses: dict[str, Any]) -> str:
        return lost_by_stop_note("c", {said["id"]: said for said in statuses})

    first, second = (member(id) | {"state": "retired", "missing_file": "f"} for id in (1, 2))
    assert "the data of replicas [1, 2]" in stop(first, second, member(3))
    assert "the data of replicas [1]" in stop(first, away(2, "vacant"), member(3))
    assert not stop(first, member(2), away(3, "unreachable"))
    assert not stop(member(1), away(2, "vacant"), away(3, "vacant")), "lost before the stop"
