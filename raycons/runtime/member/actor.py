"""The Ray actor of a member. Its class is small, because Ray sends the code to each process."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from raycons.runtime.member.ray_support.portable import actor_options, portable, remote_class
from raycons.runtime.member.ray_support.releases import Introduction
from raycons.runtime.member.spec import MemberInfo, MemberSpec, TraceEvents

if TYPE_CHECKING:
    from raycons.consensus.configuration import Configuration
    from raycons.runtime.member.serving.archiving import Link
    from raycons.runtime.member.storage.layout import LogBase
    from raycons.runtime.transport.contract import Address, PeerId


OTHER_CALLS = 1000  # concurrent calls reserved for peers, the supervisor and `status`


class Member:
    """Every method forwards to `raycons.runtime.member.process.lifecycle.MemberProcess`."""

    _description = "member"  # Ray also takes the repr if the constructor fails

    def __init__(self, spec: MemberSpec) -> None:
        from raycons.runtime.member.monitoring.logs import log_to_file
        from raycons.runtime.member.process.lifecycle import MemberProcess
        from raycons.runtime.member.process.status import describe_actor
        from raycons.runtime.member.ray_support.naming import member_name
        from raycons.runtime.member.ray_support.raylet import exit_with_raylet
        from raycons.runtime.transport.files import raise_file_limit

        raise_file_limit()
        log_to_file(member_name(spec.cluster, spec.id))
        exit_with_raylet()
        self._member_process = MemberProcess(spec)
        self._description = describe_actor(self._member_process)

    def __repr__(self) -> str:
        return self._description

    async def introduce(self) -> Introduction:
        """The member's identity, state and address; the caller gets a `MemberInfo`."""
        return Introduction(self._member_process.spec.cluster, await self._member_process.info())

    async def make(self) -> MemberInfo:
        """Create the store; possible once."""
        return await self._member_process.create_store()

    async def load(self, number: int, piece: bytes) -> None:
        """Write a piece of a backup into a new store."""
        await self._member_process.load_chunk(number, piece)

    async def begin(
        self, configuration: Configuration, addresses: dict[PeerId, Address], *base: LogBase
    ) -> MemberInfo:
        """Write the first configuration into a new store, and serve."""
        return await self._member_process.bootstrap(configuration, addresses, *base)

    async def locate(self, addresses: dict[PeerId, Address]) -> None:
        """Learn the addresses of the peers."""
        self._member_process.update_addresses(addresses)

    async def keep_gateways(self, order: str) -> None:
        """Keep the settings of the cluster's etcd gateways, and report them in the status."""
        await self._member_process.local.save_gateways(order)

    async def keep_link(self, link: Link) -> None:
        """Record the cluster's archive, and the run that the store belongs to."""
        await self._member_process.keep_link(link)

    async def deliver(self, greeting: bytes, frames: bytes) -> bytes:
        """Receive messages of a peer, in clusters with transport="actor"."""
        return await self._member_process.transports.peers.deliver(greeting, frames)

    async def attend(self, greeting: bytes) -> bytes:
        """Keep a call of a peer open, so that the peer notices when this member dies."""
        return await self._member_process.transports.peers.attend(greeting)

    async def exchange(self, token: bytes, greeting: bytes, frames: bytes) -> bytes:
        """Receive messages of a client that does not use the member's port."""
        return await self._member_process.transports.clients.exchange(token, greeting, frames)

    async def collect(self, token: bytes, greeting: bytes) -> None:
        """Clients of 0.10.0 look this method up, but never call it."""

    async def status(self) -> dict[str, Any]:
        """The member's status; see `raycons.runtime.cluster.status`."""
        return self._member_process.status()

    async def witness(self, most_messages: int, anew: bool) -> TraceEvents:
        """The events for a trace since the last call; `most_messages` limits the next answer."""
        return self._member_process.trace_events(most_messages, anew=anew)

    async def fault(self, isolate: bool, clients: bool = True) -> None:
        """Disconnect this member from peers and clients, or reconnect it, for tests."""
        faults = self._member_process.faults
        faults.isolate(clients=clients) if isolate else faults.heal()

    async def lose(self, outward: float, inward: float) -> None:
        """Drop these shares of the messages sent and received, for tests; 0 and 0 end it."""
        self._member_process.faults.drop_messages(outward=outward, inward=inward)

    async def slow_disk(self, delay_s: float) -> None:
        """Delay each sync by `delay_s`, for tests; 0 ends it."""
        self._member_process.faults.slow_disk(delay_s)

    async def break_disk(self) -> None:
        """Let the next sync fail, for tests; the next process has a working disk."""
        self._member_process.faults.break_disk()

    async def skip_call(self, id: int) -> None:
        """Propose to drop a call at which all members have stopped."""
        process = self._member_process
        if process.user_object is not None and process.shell is not None:
            process.user_object.propose_skip(process.shell, id)

    async def discard_log(self, through: int) -> None:
        """Remove the start of the log, which has calls that new code could not replay."""
        shell = self._member_process.shell
        if shell is not None and (discard := getattr(shell.engine, "discard_log", None)):
            shell.run(partial(discard, through))

    async def close(self) -> None:
        """Write everything to disk and close the store."""
        await self._member_process.close()


def member_class(name: str, node: str | None) -> Any:
    """The actor class with its options: its `name` in Ray, and its `node` (None: any)."""
    from raycons.runtime.transport.actor_clients import MAX_CLIENTS
    from raycons.runtime.transport.actor_mailbox import MAX_HELD

    kind: type = portable(Member)
    return remote_class(kind).options(
        **actor_options(name, node),
        lifetime="detached",
        max_concurrency=MAX_CLIENTS * MAX_HELD + OTHER_CALLS,
    )
