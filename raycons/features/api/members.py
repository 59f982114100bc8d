"""The members of an `AsyncCluster`: changes of membership and leadership, and faults for tests."""

import asyncio
import contextlib
from typing import Any

from raycons.arguments import check_seconds
from raycons.consensus.configuration import Configuration, Duty, Peer
from raycons.errors import BadArgument, NoSuchMember, OutcomeUnknown, Unavailable
from raycons.features.api.base import AsyncHandleBase
from raycons.runtime.cluster.connection import wait_for_member
from raycons.runtime.cluster.deadline import MARGIN_S, with_deadline
from raycons.runtime.cluster.ray_connection.connecting import unwrap_ray_error
from raycons.runtime.cluster.status import configuration_of
from raycons.runtime.member.protocol import TransferLeadership
from raycons.runtime.member.ray_support.killing import kill_process
from raycons.runtime.member.ray_support.lookup import actor_named, call_in_thread
from raycons.runtime.member.ray_support.naming import member_name, supervisor_name
from raycons.runtime.transport.contract import PeerId
from raycons.util.numeric import whole_number


def _member_id(value: object) -> PeerId:
    id = whole_number(value)
    if id is None:
        raise BadArgument(f"member {value!r}: expected the id of a member, as members() lists them")
    return id


async def find_supervisor(name: str) -> Any:
    """The supervisor's actor of cluster `name`; raises Unavailable."""
    supervisor = await call_in_thread(actor_named, supervisor_name(name))
    if supervisor is None:
        raise Unavailable(
            f"cluster {name!r} has no supervisor; raycons.start({name!r}) creates one"
        )
    return supervisor


class AsyncMembership(AsyncHandleBase):
    """The methods of a cluster that list, change and examine its members."""

    async def members(self, *, timeout: float | None = None) -> tuple[PeerId, ...]:
        """Return the IDs of the voters, and of members that are about to become voters.

        Raises Unavailable if no leader responds within `timeout` seconds. None uses the same
        default as key-value operations.
        """
        self._check_usable("members")
        return tuple(sorted((await self._configuration(timeout)).ids))

    async def add_member(self, *, timeout: float = 60.0) -> PeerId:
        """Add a voter on the host with the fewest members, and return its ID once it can vote.

        Raises Unavailable if the change cannot begin within `timeout` seconds. Raises
        OutcomeUnknown if it has not finished by then, or if the supervisor was lost in the
        meantime. Call `members` to check the outcome.
        """
        self._check_usable("add_member")
        id: PeerId = await self._ask_supervisor("add_member", timeout=timeout)
        return id

    async def remove_member(self, id: PeerId, *, timeout: float = 60.0) -> None:
        """Remove a member from the cluster; its data stays on its host's disk.

        Raises NoSuchMember for an unknown member, LastVoter for the only voter, and the same errors
        as `add_member`.
        """
        self._check_usable("remove_member")
        await self._ask_supervisor("remove_member", _member_id(id), timeout=timeout)

    async def transfer_leader(self, to: PeerId = 0, *, timeout: float = 10.0) -> PeerId:
        """Transfer leadership to `to` (0 for the most up-to-date member); return the new leader.

        Raises NoSuchMember for an unknown member, BadArgument if the member's role cannot lead, and
        Unavailable if the member does not catch up within `timeout` seconds.
        """
        self._check_usable("transfer_leader")
        to, timeout = _member_id(to), check_seconds("timeout", timeout)
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout
        duty = (await self._check_member(to, timeout)).duty if to else Duty.PROPOSER
        if duty not in (Duty.ALL, Duty.PROPOSER):
            role = duty.name.lower()
            raise BadArgument(f"member {to} cannot lead: its role is {role}; choose a proposer")
        left_s = max(0.001, deadline - clock())
        managed = await self.client.change_members(TransferLeadership(to), timeout_s=left_s)
        return managed.value

    async def digest(self, member: PeerId, *, timeout: float = 60.0) -> tuple[int, str]:
        """Return a member's applied index, and the digest of its logical state at that index.

        Identical replicas have the same digest at the same index. This reads the entire state, so
        it is slow. Raises NoSuchMember for an unknown member, BadArgument if the member's role has
        no state, and Unavailable if the member does not respond within `timeout` seconds.
        """
        self._check_usable("digest")
        member, timeout = _member_id(member), check_seconds("timeout", timeout)
        async with with_deadline(
            timeout, f"member {member} of cluster {self.name!r} did not answer"
        ):
            peer = await self._check_member(member, timeout)
            if not peer.duty.applies:
                role = peer.duty.name.lower()
                raise BadArgument(f"member {member} has no state: it is a {role}; ask a replica")
            said = await self.client.inspect(member, digest=True, timeout_s=timeout)
        return int(said["digest_at"]), str(said["digest"])

    async def fault(
        self, member: PeerId, *, isolate: bool, clients: bool = True, timeout: float = 10.0
    ) -> None:
        """Disconnect a member from its peers and clients, or reconnect it; for tests.

        With `clients=False`, the member is cut off from its peers only, as if the clients were on
        its side of a network partition. Raises BadArgument unless the cluster was started with
        fault_injection=True, and Unavailable or OutcomeUnknown if the member does not respond
        within `timeout` seconds.
        """
        import ray

        self._check_usable("fault")
        member, timeout = _member_id(member), check_seconds("timeout", timeout)
        silent = f"member {member} of cluster {self.name!r} did not answer; status() may say why"
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout
        async with with_deadline(timeout, silent):
            found = await wait_for_member(self.cluster_spec, member)
            if found is None:
                await self._check_member(member, timeout)
                raise Unavailable(f"member {member} of cluster {self.name!r} is not responding")
        try:
            async with with_deadline(max(0.001, deadline - clock()), silent, OutcomeUnknown):
                await found.handle.fault.remote(isolate, clients)
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None

    async def kill_member(self, member: PeerId, *, timeout: float = 10.0) -> None:
        """Kill the process of a member on any host, and return once it is dead; for tests.

        Ray then restarts the member.

        Raises BadArgument unless the cluster was started with fault_injection=True, and Unavailable
        if the member has no process or Ray does not respond within `timeout` seconds.
        """
        import ray

        self._check_usable("kill_member")
        member, timeout = _member_id(member), check_seconds("timeout", timeout)
        if not self.cluster_spec.settings.fault_injection:
            raise BadArgument(f"cluster {self.name!r} was started without fault_injection=True")
        silent = f"Ray did not confirm that member {member} died; status() may say why"
        async with with_deadline(timeout, silent):
            actor = await call_in_thread(actor_named, member_name(self.name, member))
            if actor is None:
                raise Unavailable(f"cluster {self.name!r} has no running member {member}")
            with contextlib.suppress(ray.exceptions.RayActorError):
                await kill_process(actor)

    async def _check_member(self, id: PeerId, timeout: float) -> Peer:
        configuration = await self._configuration(timeout)
        peer = configuration.peer(id)
        if peer is None:
            raise NoSuchMember(
                f"cluster {self.name!r} has no member {id}; it has {sorted(configuration.ids)}"
            )
        return peer

    async def _configuration(self, timeout: float | None) -> Configuration:
        return configuration_of(await self.client.inspect(timeout_s=timeout))

    async def _ask_supervisor(self, method: str, *arguments: Any, timeout: float) -> Any:
        """Call the supervisor, which applies `timeout` itself."""
        import ray

        timeout = check_seconds("timeout", timeout)
        silent = f"the supervisor of {self.name!r} did not answer; see status()"
        try:
            async with with_deadline(timeout, silent, OutcomeUnknown, MARGIN_S):
                supervisor = await find_supervisor(self.name)
                return await getattr(supervisor, method).remote(*arguments, timeout)
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None
        except ray.exceptions.RayError as error:
            raise OutcomeUnknown(
                f"the supervisor of {self.name!r} died, or Ray lost the request or its response; "
                f"see status(): {error}"
            ) from error
