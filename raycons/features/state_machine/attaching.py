"""The last part of `start(state_machine=...)`: installs the class, upgrades it, or finds it."""

from __future__ import annotations

import warnings

from raycons.errors import BadArgument, ClusterExists, Unsupported
from raycons.features.state_machine.handles import drive
from raycons.features.state_machine.remote import remote_class
from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import ClusterSpec
from raycons.runtime.member.protocol import ReadLevel
from raycons.runtime.state_machines.kv.objects import Call, ClassInfo, Install


async def attach(
    client: AsyncClient, cluster: ClusterSpec, install: Install, timeout_s: float
) -> None:
    """Have the members run this version of the class. Raises what `__upgrade__` raises."""
    if not cluster.settings.state_machine:  # a supervisor of an earlier release ignores the setting
        raise Unsupported(
            f"cluster {cluster.name!r} was created without a state machine, or by an earlier "
            "release of raycons: upgrade all hosts, and use another name"
        )
    remote, wanted = remote_class(cluster.cluster_uuid), install.info

    async def running() -> ClassInfo | None:
        steps = remote.describe(timeout_s)
        info: ClassInfo | None = (
            await drive(steps, client, ReadLevel.LINEARIZABLE, timeout_s)
        ).info
        if info is not None:
            _check_compatible(cluster.name, info, wanted)
        return info

    info = await running()
    if info is None or info.version < wanted.version:
        outcome = await client.submit(install, timeout_s)
        if outcome.status:
            steps = remote.finish(Call("__upgrade__", b""), outcome, timeout_s)
            await drive(steps, client, ReadLevel.LINEARIZABLE, timeout_s)
        info = await running()  # another program may have been faster
    if info is not None and info.digest != wanted.digest:
        warnings.warn(
            f"cluster {cluster.name!r} runs other code for version {info.version} of {info.name}, "
            f"and keeps it; to replace it, pass version={info.version + 1}",
            RuntimeWarning,
            stacklevel=2,
        )


def _check_compatible(name: str, running: ClassInfo, wanted: ClassInfo) -> None:
    if running.name != wanted.name:
        raise ClusterExists(
            f"cluster {name!r} replicates a {running.name}, not a {wanted.name}: use another name"
        )
    if running.version > wanted.version:
        raise BadArgument(
            f"cluster {name!r} runs version {running.version} of {running.name}, but this is "
            f"version {wanted.version}: use the newer class, or omit state_machine="
        )
