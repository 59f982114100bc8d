"""The status counts a member only while it can help."""

from typing import Any

import pytest

import raycons
from raycons.config import MIB
from raycons.consensus.raft.messages import Append
from raycons.runtime.cluster.status import ClusterStatus, summarize
from tests.recording import Recordings
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.runtime.cluster.test_status import CLUSTER_SPEC, serving
from tests.runtime.member.harness import World
from tests.runtime.member.test_catching_up import far_behind, from_piece, led, write
from tests.waiting import eventually


def status_of(world: World) -> ClusterStatus:
    answers = {
        id: node.engine.status(world.now) | {"state": "serving"} for id, node in world.nodes.items()
    }
    return summarize(CLUSTER_SPEC, answers, ())


def verdict(status: ClusterStatus) -> tuple[int, dict[int, str]]:
    return status.tolerates, {one.id: one.trouble for one in status.replicas if one.trouble}


def assert_an_election_changes_nothing(world: World, successor: int) -> None:
    before = verdict(status_of(world))
    world.nodes[world.leader()].engine.replica.transfer(successor, world.now)
    for _ in range(400):
        world.run(0.001)
        assert verdict(status_of(world)) == before
    assert world.leader() == successor


def test_all_members_of_an_idle_group_count_also_during_an_election() -> None:
    world, _, follower = led()
    write(world, 10)
    world.run(10.0)
    assert verdict(status_of(world)) == (1, {})
    assert_an_election_changes_nothing(world, follower)


def test_a_member_that_is_cut_off_does_not_count() -> None:
    world, leader, follower = led()
    world.cut = {link for id in world.nodes for link in ((id, follower), (follower, id))}
    world.run(1.0)
    assert verdict(status_of(world)) == (1, {})
    world.run(3.0)
    status = status_of(world)
    assert verdict(status) == (0, {follower: "cut off"})
    assert {one.state for one in status.replicas} == {"serving"}
    assert f"replica {follower} is cut off" in status.notes[0]
    assert_an_election_changes_nothing(world, 6 - leader - follower)
    world.cut = set()
    world.run(1.0)
    assert verdict(status_of(world)) == (1, {})


def test_only_a_lasting_lag_makes_a_member_no_spare() -> None:
    world, leader, follower = led()
    deliver = world.deliver

    def without_entries(sender: int, to: int, message: Any) -> None:
        if to != follower or type(message) is not Append:
            deliver(sender, to, message)

    world.deliver = without_entries  # type: ignore[method-assign]
    write(world, 20, 0.1)
    assert verdict(status_of(world)) == (1, {})
    write(world, 25, 0.1)
    assert verdict(status_of(world)) == (0, {follower: "catching up"})
    assert_an_election_changes_nothing(world, 6 - leader - follower)
    world.crash(leader)
    assert status_of(world).tolerates == 0  # the other two are still a quorum


def test_a_member_counts_again_after_its_snapshot() -> None:
    world, follower, store = far_behind(8)
    world.loses = from_piece(3)
    world.open(follower, store)
    world.run(0.5)
    assert verdict(status_of(world)) == (0, {follower: "catching up"})
    world.loses = lambda message: False
    world.run(1.0)
    assert verdict(status_of(world)) == (1, {})


def test_the_status_says_how_much_room_a_snapshot_lacks_also_in_advance() -> None:
    world, follower, store = far_behind(8)
    engine = world.open(follower, store).engine
    engine.set_free_space(5 * MIB, 2 * MIB)
    world.run(1.0)
    status = status_of(world)
    assert verdict(status) == (0, {follower: "no room"})
    assert "no room for the snapshot that it needs: free 5 MiB" in status.notes[0]

    engine.set_free_space(10 * MIB, 2 * MIB)
    world.run(1.0)
    engine.set_free_space(7 * MIB, 2 * MIB)
    status = status_of(world)
    assert verdict(status) == (1, {})
    assert "if it fell behind: free 3 MiB" in status.notes[0]


@pytest.mark.parametrize(
    ("broken", "expected"),
    [
        ({1: [3], 2: [3], 3: [1, 2]}, (0, {3: "cut off"})),
        ({1: [3], 2: [], 3: [1]}, (1, {})),
        ({1: [3], 2: [3]}, (0, {})),
        ({1: [2, 3]}, (-1, {})),
    ],
)
def test_without_a_leader_the_connections_decide(
    broken: dict[int, list[int]], expected: Any
) -> None:
    answers = {
        id: serving(id) | {"protocol": "caspaxos", "cut_off_from": peers}
        for id, peers in broken.items()
    }
    assert verdict(summarize(CLUSTER_SPEC, answers, ())) == expected


FORMS: dict[str, dict[str, Any]] = {
    "actor calls": {"transport": "actor"},
    "caspaxos": {"protocol": "caspaxos"},
    "separate roles": {"protocol": "multipaxos", "roles": raycons.Roles(proxies=1)},
}


@pytest.mark.parametrize(
    "form",
    [pytest.param(it, marks=pytest.mark.long if it == "separate roles" else ()) for it in FORMS],
)
def test_a_real_member_counts_again_when_it_is_back(
    cluster_factory: ClusterFactory, recordings: Recordings, form: str
) -> None:
    short_log = raycons.MemberSettings(log_limit_bytes=MIB // 4)
    cluster = cluster_factory.start(fault_injection=True, member=short_log, **FORMS[form])
    kv = recordings.wrap(cluster.kv())
    kv.put("first", b"")
    status = cluster.status()
    away = [one.id for one in status.replicas if one.id != status.server][-1]

    def wait_for(expected: tuple[int, dict[int, str]]) -> None:
        eventually(lambda: verdict(cluster.status()) == expected, within_s=30, what=str(expected))

    wait_for((1, {}))
    cluster.fault(away, isolate=True, clients=False)
    spares = 1 if form == "separate roles" else 0  # which need only one of the three replicas
    wait_for((spares, {away: "cut off"}))
    for number in range(50):
        kv.put(f"k{number}", bytes(100_000))
    cluster.fault(away, isolate=False)
    if form != "caspaxos":
        eventually(
            lambda: cluster.status().replicas[away - 1].last_snapshot_bytes > 4 * MIB,
            within_s=30,
            what="a snapshot",
        )
    wait_for((1, {}))


@pytest.mark.parametrize(
    ("rejected_openings", "state"),
    [({1: 7, 2: 7}, "retired"), ({1: 7}, "serving"), ({1: 7, 2: 6}, "serving")],
)
def test_only_a_quorum_that_rejects_the_present_opening_retires_a_member(
    rejected_openings: dict[int, int], state: str
) -> None:
    answers = {1: serving(1, role="leader"), 2: serving(2), 3: serving(3) | {"opening": 7}}
    for id, opening in rejected_openings.items():
        answers[id]["rejects"] = {"3": [opening, "it is an old copy"]}
    status = summarize(CLUSTER_SPEC, answers, ())
    assert [one.state for one in status.replicas] == ["serving", "serving", state]
    assert "it is an old copy" in (status.replicas[2].reason or status.notes[0])


def test_an_old_copy_that_rejects_all_others_retires_none() -> None:
    rejects = {"rejects": {"1": [0, "a copy"], "2": [0, "a copy"]}}
    answers = {1: serving(1, role="leader"), 2: serving(2), 3: serving(3) | rejects}
    assert {one.state for one in summarize(CLUSTER_SPEC, answers, ()).replicas} == {"serving"}
