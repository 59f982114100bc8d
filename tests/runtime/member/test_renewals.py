"""Each new leader renews the leases of etcd's clients once, with every protocol that has a log."""

import msgspec
import pytest

from raycons.config import Roles
from raycons.consensus.configuration import Configuration, Duty, Peer, Role, duties
from raycons.consensus.paxos.multipaxos.messages import Accept
from raycons.runtime.member.storage.layout import bootstrap
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv.etcd.messages import EtcdLeaseGrant
from raycons.runtime.state_machines.kv.machine import KeyValueMachine
from tests.runtime.member.harness import GROUP, Node, RecordingStore, World

NAME, TTL_S = 5, 60
KINDS = {
    "raft": ("raft", None),
    "multipaxos": ("multipaxos", None),
    "separate roles": ("multipaxos", Roles(proposers=2, proxies=0, acceptors=3, replicas=2)),
}


def started(kind: str) -> tuple[World, int]:
    """A group with a leader, and a member that serves clients."""
    protocol, roles = KINDS[kind]
    peers = tuple(
        Peer(id, 100 + id, Role.VOTER if duty.accepts else Role.LEARNER, duty=duty)
        for id, duty in enumerate(duties(roles, 3), 1)
    )
    window = 0 if protocol == "raft" else 8
    configuration = Configuration(peers, len(peers) + 1, version=VERSION, window=window)
    world = World(founded=False)
    for peer in peers:
        store = RecordingStore()
        bootstrap(store, GROUP, peer.id, peer.nonce, configuration, protocol, peer.duty)
        world.open(peer.id, store)
    world.run(5)
    return world, world.leader() if roles is None else peers[-1].id


@pytest.fixture(params=KINDS)
def world(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> World:
    """A group with a lease, of which half of the time has passed."""
    monkeypatch.setattr(Node, "_make_machine", lambda _, state: KeyValueMachine(state))
    world, serving = started(request.param)
    world.submit(serving, msgspec.msgpack.encode((EtcdLeaseGrant(NAME, TTL_S * 10**6),)))
    world.run(TTL_S / 2)
    return world


def renewals(world: World) -> int | None:
    """How often the lease was renewed; None: it has ended."""
    engines = (node.engine for node in world.nodes.values())
    leases = next(each for each in engines if each.identity.duty.applies)._machine._leases
    id = leases.id_by_name(NAME)
    return leases[id].renewals if id else None


def is_renewed_and_ends(world: World) -> None:
    world.run(10)
    count = renewals(world)
    replicas = sum(node.engine.identity.duty is Duty.REPLICA for node in world.nodes.values())
    assert count is not None and 1 <= count <= max(1, replicas)  # each replica may propose it
    world.run(TTL_S - 15)
    assert renewals(world) == count
    world.run(20)
    assert renewals(world) is None


@pytest.mark.slow
def test_a_lease_is_renewed_by_the_next_leader_and_then_ends(world: World) -> None:
    assert renewals(world) == 0
    world.crash(world.leader())
    is_renewed_and_ends(world)


@pytest.mark.slow
@pytest.mark.parametrize("world", ["separate roles"], indirect=True)
def test_replicas_do_not_wait_for_commands_that_were_lost_with_the_leader(world: World) -> None:
    world.loses = lambda message: isinstance(message, Accept)
    world.run(11)  # each replica has forwarded a checkpoint of the time, which has got a slot
    world.crash(world.leader())
    world.loses = lambda message: False
    is_renewed_and_ends(world)
