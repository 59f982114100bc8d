"""Creates and opens replicas; the store determines the protocol, and so the engine.

The rarer engines are imported on demand, because imports take most of a member's start.
"""

from collections.abc import Callable
from random import Random

from raycons.config import ENVELOPE_BYTES, MemberSettings, RaftSettings, RegisterSettings
from raycons.consensus.configuration import Configuration, Duty
from raycons.consensus.quorum import ReplicaId
from raycons.runtime.member.contract import GroupEngine
from raycons.runtime.member.engine import Engine
from raycons.runtime.member.ports import EnginePorts
from raycons.runtime.member.protocols import MakeReplica
from raycons.runtime.member.storage.layout import EMPTY, LogBase, read_identity
from raycons.runtime.member.storage.layout import bootstrap as bootstrap_log
from raycons.runtime.state_machines.contract import VERSION, Machine, State
from raycons.runtime.state_machines.kv.settings import KeyValueSettings
from raycons.runtime.store.contract import Store


def bootstrap(
    store: Store,
    group: int,
    id: ReplicaId,
    nonce: int,
    configuration: Configuration,
    protocol: str,
    duty: Duty = Duty.ALL,
    base: LogBase = EMPTY,
) -> None:
    """Write a new replica's first records, without a sync.

    `configuration` lists the founders of a new group; it is empty for a replica that joins. `duty`
    is its role in a MultiPaxos cluster with separate roles. `base` is the last entry of a state
    that the store already has.

    Raises StoreCorrupt if `store` already has records of the group.
    """
    if protocol == "caspaxos":
        from raycons.runtime.member.caspaxos import register_storage

        register_storage.bootstrap(store, group, id, nonce, configuration)
    else:
        bootstrap_log(store, group, id, nonce, configuration, protocol, duty, base)


def open_engine(
    *,
    group: int,
    store: Store,
    make_machine: Callable[[State], Machine],
    ports: EnginePorts,
    raft: RaftSettings,
    member: MemberSettings,
    random: Random,
    now: float,
    make_replica: MakeReplica | None = None,
    version: int = VERSION,
    stamp: Callable[[], bytes] = bytes,
) -> GroupEngine:
    """Open the group's replica in `store`, which `bootstrap` created.

    Only protocols with a log use `make_machine`, `raft`, `make_replica`, `stamp` and `version`,
    which is the newest format of commands that the member accepts.

    Raises StoreCorrupt if the records are inconsistent, and OutdatedRelease if the group uses a
    newer format.
    """
    identity = read_identity(store, group)
    if identity.duty == Duty.PROXY:
        from raycons.runtime.member.proxy_engine import ProxyEngine

        return ProxyEngine(group=group, store=store, ports=ports, version=version)
    if identity.protocol == "caspaxos":
        from raycons.runtime.member.caspaxos.engine import RegisterEngine

        return RegisterEngine(
            group=group,
            store=store,
            ports=ports,
            key_value=key_value_limits(member),
            registers=RegisterSettings(),
            random=random,
            now=now,
        )
    return Engine(
        group=group,
        store=store,
        make_machine=make_machine,
        ports=ports,
        raft=raft,
        member=member,
        random=random,
        now=now,
        make_replica=make_replica,
        stamp=stamp,
        version=version,
    )


def key_value_limits(member: MemberSettings) -> KeyValueSettings:
    """The size limits for keys, values and answers.

    An answer must fit into one message, and into the session's record of it. Its maximum size is
    that of all results but the last, plus the largest possible last one.
    """
    room_bytes = member.max_command_bytes - ENVELOPE_BYTES
    range_bytes = KeyValueSettings().max_range_bytes + member.max_key_bytes + member.max_value_bytes
    queries_bytes = min(member.max_frame_bytes // 2, room_bytes - range_bytes)
    return KeyValueSettings(
        max_key_bytes=member.max_key_bytes,
        max_value_bytes=member.max_value_bytes,
        max_queries_bytes=queries_bytes,
        max_txn_read_bytes=room_bytes - queries_bytes,
    )
