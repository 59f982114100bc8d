"""The reports of a member's actor: its introduction to other processes, and its status."""

from __future__ import annotations

import os
import platform
import time
from typing import TYPE_CHECKING, Any

from raycons.member.spec import MemberInfo, MemberState
from raycons.system.own import resident_bytes
from raycons.version import __version__

if TYPE_CHECKING:
    from raycons.member.process.hosting import MemberProcess


def member_info(hosting: MemberProcess) -> MemberInfo:
    """The member's identity, state and address."""
    spec, local, address = hosting.spec, hosting.local, hosting.address
    return MemberInfo(
        uuid=spec.uuid,
        id=spec.id,
        state=hosting.state,
        reason=hosting.reason,
        nonce=local.nonce,
        incarnation=local.opening.incarnation,
        host=local.host,
        node=hosting.node,
        pid=os.getpid(),
        address=(address.host, address.port) if address is not None else None,
        transport=spec.transport,
        storage=spec.storage,
        duty=hosting.duty,
        secret=spec.secret,
        settings=spec.settings,
    )


def status(hosting: MemberProcess) -> dict[str, Any]:
    """The fields of `ReplicaStatus` that the process, the store and the replica know."""
    if hosting.shell is not None and hosting.state is MemberState.SERVING:
        return hosting.shell.status()
    return process_status(hosting)


def process_status(hosting: MemberProcess) -> dict[str, Any]:
    """The fields that do not need a replica."""
    local, address = hosting.local, hosting.address
    return {
        "id": hosting.spec.id,
        "duty": hosting.duty.name.lower(),
        "uuid": hosting.spec.uuid,
        "state": hosting.state.value,
        "reason": hosting.reason,
        "nonce": local.nonce,
        "incarnation": local.opening.incarnation,
        "host": local.host,
        "hostname": platform.node(),
        "node": hosting.node,
        "node_address": hosting.node_address,
        "pid": os.getpid(),
        "niceness": os.nice(0),
        "opened_in_s": hosting.opened_in_s,
        "resident_bytes": resident_bytes(),
        "processor_s": time.process_time(),
        "version": __version__,
        "address": str(address) if address is not None else "",
        "isolated": hosting.faults.is_isolated,
        "gateways": local.gateways,
        "store_bytes": local.store.size_bytes() if local.store is not None else 0,
    }
