"""The reports of a member's actor: its introduction to other processes, and its status."""

from __future__ import annotations

import os
import platform
import time
from typing import TYPE_CHECKING, Any

from raycons.consensus.configuration import Duty
from raycons.runtime.member.monitoring.trace_recorder import member_label
from raycons.runtime.member.spec import MemberInfo, MemberState
from raycons.runtime.system.own import resident_bytes
from raycons.version import __version__

if TYPE_CHECKING:
    from raycons.runtime.member.process.lifecycle import MemberProcess

PROTOCOL_NAMES = {"raft": "Raft", "multipaxos": "MultiPaxos", "caspaxos": "CASPaxos"}


def describe_actor(member_process: MemberProcess) -> str:
    """What Ray's dashboard calls a member. Ray reads it only once, so it cannot say who leads."""
    spec = member_process.spec
    duty = spec.duty or member_process.local.saved_duty()
    if duty == Duty.ALL:
        return f"{PROTOCOL_NAMES.get(spec.protocol, spec.protocol)} node {member_label(spec.id)}"
    return f"Paxos {duty.name.lower()} {member_label(spec.id)}"


def member_info(member_process: MemberProcess) -> MemberInfo:
    """The member's identity, state and address."""
    spec, local, address = member_process.spec, member_process.local, member_process.address
    return MemberInfo(
        uuid=spec.uuid,
        id=spec.id,
        state=member_process.state,
        reason=member_process.reason,
        nonce=local.nonce,
        incarnation=local.opening.incarnation,
        host=local.host,
        node=member_process.node,
        pid=os.getpid(),
        address=(address.host, address.port) if address is not None else None,
        transport=spec.transport,
        storage=spec.storage,
        duty=member_process.duty,
        secret=spec.secret,
        settings=spec.settings,
    )


def status(member_process: MemberProcess) -> dict[str, Any]:
    """The fields of `ReplicaStatus` that the process, the store and the replica know."""
    if member_process.shell is not None and member_process.state is MemberState.SERVING:
        return member_process.shell.status()
    return process_status(member_process)


def process_status(member_process: MemberProcess) -> dict[str, Any]:
    """The fields that do not need a replica."""
    user_object = member_process.user_object
    local, address = member_process.local, member_process.address
    return {
        "id": member_process.spec.id,
        "duty": member_process.duty.name.lower(),
        "uuid": member_process.spec.uuid,
        "state": member_process.state.value,
        "reason": member_process.reason,
        "nonce": local.nonce,
        "incarnation": local.opening.incarnation,
        "host": local.host,
        "hostname": platform.node(),
        "folder": str(local.path),
        "node": member_process.node,
        "node_address": member_process.node_address,
        "pid": os.getpid(),
        "niceness": os.nice(0),
        "opened_in_s": member_process.opened_in_s,
        "resident_bytes": resident_bytes(),
        "processor_s": time.process_time(),
        "version": __version__,
        "address": str(address) if address is not None else "",
        "isolated": member_process.faults.is_isolated,
        "dead_tasks": [*member_process.dead_tasks],
        "gateways": local.gateways,
        "store_bytes": local.store.size_bytes() if local.store is not None else 0,
        **({} if user_object is None else {"state_machine": user_object.machine.status()}),
    }
