"""The protocols with a log, and the parts of a member that depend on them."""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from raycons.config import MemberSettings, RaftSettings
from raycons.consensus.contract import Replica
from raycons.consensus.paxos.multipaxos import messages as multipaxos
from raycons.consensus.paxos.multipaxos.replica import MultiPaxosReplica
from raycons.consensus.quorum import ReplicaId
from raycons.consensus.raft import messages as raft
from raycons.consensus.raft.replica import RaftReplica
from raycons.runtime.member.storage.paxos_storage import MultiPaxosStorage
from raycons.runtime.member.storage.raft_storage import RaftStorage
from raycons.runtime.member.storage.replica_storage import ReplicaStorage
from raycons.runtime.store.contract import Store

MakeReplica = Callable[[ReplicaId, Any, RaftSettings, Random, float, int], Replica]


class ProtocolParts(NamedTuple):
    """The parts of a member that depend on the protocol."""

    messages: frozenset[type]  # the messages between replicas
    storage: Callable[[Store, int, MemberSettings], ReplicaStorage]
    replica: MakeReplica


PROTOCOLS: dict[str, ProtocolParts] = {
    "raft": ProtocolParts(frozenset(raft.CODES), RaftStorage, RaftReplica),
    "multipaxos": ProtocolParts(frozenset(multipaxos.CODES), MultiPaxosStorage, MultiPaxosReplica),
}
# The answers of followers, after which `end_of_turn` may be needless.
ANSWERS = frozenset(
    {raft.Appended, raft.HeartbeatReply, multipaxos.Accepted, multipaxos.HeartbeatReply}
)
