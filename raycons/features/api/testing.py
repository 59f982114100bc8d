"""A cluster for tests, which is replaced by an empty one without starting a process.

The member and the supervisor begin anew in their actors, under a new UUID. So handles that a test
has left in other processes raise ClusterLost, as after a stop. The functions that do this travel
with the call: the actors of other clusters have no method that discards their data.
"""

import asyncio
import gc
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import ray
from msgspec.structs import replace

from raycons.errors import ClusterExists, ClusterNotFound
from raycons.features.api import blocking
from raycons.features.api.handle import open_handles
from raycons.features.api.supervisor import SERVICES
from raycons.features.autostart import kill_programs, running_programs
from raycons.features.etcd.hosting.actor import stop_gateways
from raycons.runtime.client.background import background
from raycons.runtime.cluster.member_actors import PAUSE_S, find_member_actors, new_uuid
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.cluster.ray_connection.connecting import start_local_ray
from raycons.runtime.cluster.ray_connection.heads import joined_head
from raycons.runtime.cluster.supervision.creation import initial_configuration
from raycons.runtime.member.ray_support.lookup import actor_named, call_in_thread, ray_connection_id
from raycons.runtime.member.ray_support.naming import member_name, supervisor_name
from raycons.runtime.member.spec import MemberSpec

MEMBER = 1
RESET_S = 60.0


class TemporaryCluster:
    """A cluster of one member in memory, in this process's Ray or else in a private one."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._ray = b""  # the connection to the Ray in which the cluster runs
        self._own_ray = b""  # and to the one that was started for it

    def connect(self) -> blocking.Cluster:
        """A handle; starts the cluster if necessary. Raises ClusterExists."""
        if self._runs():
            return blocking.connect(self._name)
        if not ray.is_initialized():
            start_local_ray()
            self._own_ray = ray_connection_id()
        if running_members(self._name):
            raise ClusterExists(
                f"a cluster {self._name!r} is running in this Ray instance, and tests must not "
                "empty it: set raycons_name in pytest's configuration to another name"
            )
        cluster = blocking.start(self._name, replicas=1, storage="memory", archive=False)
        self._ray = ray_connection_id()
        return cluster

    @property
    def ray_address(self) -> str:
        """The address of the cluster's Ray; "" if it is not known, as with Ray Client."""
        return joined_head()

    def reset(self) -> None:
        """End all that the cluster runs and stores; if a test has changed its members, stop it."""
        is_empty = False
        try:
            is_empty = self._runs() and background().run(_reset(self._name))
        finally:
            if not is_empty:
                self._stop()

    def close(self) -> None:
        """End the cluster, and the Ray that was started for it."""
        self._stop()
        if self._own_ray and self._own_ray == ray_connection_id():
            ray.shutdown()

    def _runs(self) -> bool:
        return bool(self._ray) and self._ray == ray_connection_id()

    def _stop(self) -> None:
        runs, self._ray = self._runs(), b""
        if runs:
            with suppress(ClusterNotFound):  # the test has stopped it
                blocking.stop(self._name)


async def _reset(name: str) -> bool:
    """Replace the cluster by an empty one; returns False if it is not as it was started."""
    async with asyncio.timeout(RESET_S):
        supervisor = await call_in_thread(actor_named, supervisor_name(name))
        actors = await find_member_actors(name)
        if supervisor is None or actors is None or actors.ids != [MEMBER]:
            return False
        if actors.cluster_spec.settings.storage != "memory":
            return False
        for handle in open_handles(name):
            await handle.close()
        await supervisor.halt.remote()
        await call_in_thread(kill_programs, name)
        await stop_gateways(name)
        member: Any = await call_in_thread(actor_named, member_name(name, MEMBER))
        await member.close.remote()
        spec = replace(actors.cluster_spec, uuid=new_uuid()).member_spec(MEMBER)
        await member.__ray_call__.remote(_renewing_member(spec))
        made = await actors.create_store(MEMBER)
        # Until their names are free, Ray would give the next test the actors of this one.
        while await call_in_thread(running_programs, name):  # noqa: ASYNC110 - Ray has no event
            await asyncio.sleep(PAUSE_S)
        await actors.bootstrap(
            MEMBER, initial_configuration([made], actors.cluster_spec.settings), {}
        )
        await supervisor.__ray_call__.remote(_renewing_supervisor(name))
        return True


def _renewing_member(spec: MemberSpec) -> Callable[[Any], None]:
    """A function for `__ray_call__`, which may run in another thread than the actor's loop.

    It is nested so that Ray pickles it by value, and the actor need not import this module.
    """

    def renew(actor: Any) -> None:
        actor._member_process = type(actor._member_process)(spec)
        gc.unfreeze()  # or the old member's objects stay for ever

    def schedule(actor: Any) -> None:  # the loop runs it before the actor's next call
        actor._member_process._loop.call_soon_threadsafe(renew, actor)

    return schedule


def _renewing_supervisor(name: str) -> Callable[[Any], None]:

    def renew(actor: Any) -> None:
        actor._supervising._task.cancel()
        actor._supervising = type(actor._supervising)(name, SERVICES)

    def schedule(actor: Any) -> None:
        actor._supervising._task.get_loop().call_soon_threadsafe(renew, actor)

    return schedule
