"""A handle for a running cluster, for asyncio: its data, its status, its members."""

# ruff: noqa: ASYNC109 - unlike asyncio.timeout, these timeouts leave a defined state

from __future__ import annotations

import asyncio
import logging
import os
import sys
import warnings
import weakref
from collections.abc import Callable, Mapping
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar, overload

from raycons.api.features import AsyncCoordination
from raycons.api.references import ClusterReference, HandleUnpickler, unpickler_for
from raycons.client.notebooks import display_later
from raycons.client.settings import ClientSettings
from raycons.client.shell import AsyncClient
from raycons.client.syncing import sync
from raycons.cluster.connection import find_live_members, has_supervisor, wait_for_member
from raycons.cluster.deadline import MARGIN_S, with_deadline
from raycons.cluster.joining import Connection, open_connection
from raycons.cluster.member_actors import ClusterSpec, MemberActors
from raycons.cluster.member_statuses import collect_statuses, has_answered
from raycons.cluster.naming import running_members
from raycons.cluster.runtime.addresses import is_head_down
from raycons.cluster.runtime.connecting import unwrap_ray_error
from raycons.cluster.runtime.heads import HEAD_S, joined_head
from raycons.cluster.settings import check_seconds
from raycons.cluster.status import (
    NO_MEMBER,
    ClusterStatus,
    configuration_of,
    head_down_note,
    newest_configuration,
    summarize,
)
from raycons.consensus.configuration import Configuration, Duty, Peer
from raycons.errors import (
    BadArgument,
    Closed,
    NoSuchMember,
    OutcomeUnknown,
    RayconsError,
    Unavailable,
)
from raycons.etcd.hosting.gateway_config import gateway_urls
from raycons.forks import refuse_fork
from raycons.formatting import DISPLAY_S, html_table
from raycons.kv.handle import AsyncKv
from raycons.limiters.handles import AsyncLimiters
from raycons.limiters.stats import LimitPage, limit_page
from raycons.member.protocol import TransferLeadership
from raycons.member.runtime.lookup import actor_named, call_in_thread
from raycons.member.runtime.naming import member_name, supervisor_name
from raycons.member.runtime.rediscovery import FoundMember
from raycons.numeric import whole_number
from raycons.queues.stats import QueuePage, Which, queue_page
from raycons.serialization.codecs import ValueCodec
from raycons.serialization.unreadable import TolerantCodec
from raycons.transport.contract import PeerId

if TYPE_CHECKING:
    from raycons.backups.saving import Backup, Progress

log = logging.getLogger(__name__)

V = TypeVar("V")

# The limits of `status`, which shows what is known within two seconds, even if a host is silent.
MEMBERS_S = 1.2  # for the first answer of a member
NOTES_S = 0.8  # for the supervisor
SHARE = 0.3  # of the caller's timeout for each of these, if that is less

_open: weakref.WeakSet[AsyncCluster] = weakref.WeakSet()


def open_handles(name: str) -> list[AsyncCluster]:
    """The open handles of this process for cluster `name`."""
    return [handle for handle in list(_open) if handle.name == name]


def _member_id(value: object) -> PeerId:
    id = whole_number(value)
    if id is None:
        raise BadArgument(f"member {value!r}: expected the id of a member, as members() lists them")
    return id


class AsyncCluster(AsyncCoordination, AsyncLimiters):
    """A running cluster, made by `raycons.aio.start` or `raycons.aio.connect`.

    A handle that is garbage-collected without `close` closes its connections, with a
    ResourceWarning.
    """

    _closed = True  # until the constructor has finished
    owns_client = True  # no other handle uses it

    def __init__(self, cluster_spec: ClusterSpec, client: AsyncClient | None) -> None:
        """`client`: None if a subclass creates it later."""
        self.cluster_spec = cluster_spec  # what all members share, including the secret
        if client is not None:
            self.client = client
        self.reopened: AsyncClient | None = None  # the client of a forked child
        self._actors = MemberActors(cluster_spec)
        self._known = NO_MEMBER  # the newest configuration of any status
        self._closed = False
        _open.add(self)

    @classmethod
    async def open(
        cls,
        charter: ClusterSpec,
        settings: ClientSettings | None,
        found: Mapping[PeerId, FoundMember] | None = None,
    ) -> AsyncCluster:
        """Connect to the cluster that `charter` describes.

        `found` are the members that answered just now; None: look for them.
        """
        return cls._of(await Connection.open(charter, settings, found))

    @classmethod
    def _of(cls, connection: Connection) -> AsyncCluster:
        cluster = cls(connection.cluster_spec, connection.client)
        cluster._actors.add(connection.found)
        return cluster

    @property
    def client_settings(self) -> ClientSettings:
        """The limits and timings of this handle."""
        return self.client.settings

    def cluster_ref(self) -> ClusterReference:
        """What a handle in another process needs to continue this one's session."""
        client = self.reopened or self.client
        return ClusterReference.of(self.cluster_spec, self.client_settings, client.session_position)

    passport = cluster_ref
    """@private The former name."""

    @property
    def charter(self) -> ClusterSpec:
        """@private The former name of `cluster_spec`."""
        return self.cluster_spec

    def __reduce__(self) -> tuple[Any, ...]:
        return unpickler_for("UnpickledCluster"), (self.cluster_ref(),)

    def reduce_kv(
        self, codec: Any, *, blocking: bool
    ) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """See `raycons.client.not_picklable.HandleOrigin`."""
        return unpickler_for("unpickle_kv" if blocking else "UnpickledKv"), (
            self.cluster_ref(),
            codec,
        )

    def reduce_queue(
        self, name: str, codec: Any, options: dict[str, Any], *, blocking: bool
    ) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """See `raycons.client.not_picklable.HandleOrigin`."""
        unpickler = unpickler_for("unpickle_queue" if blocking else "UnpickledQueue")
        return unpickler, (self.cluster_ref(), name, codec, options)

    def reduce_ticket(
        self, queue: str, id: int, codec: Any, *, blocking: bool
    ) -> tuple[Callable[..., Any], tuple[Any, ...]]:
        """See `raycons.client.not_picklable.HandleOrigin`."""
        name: HandleUnpickler = "unpickle_ticket" if blocking else "unpickle_async_ticket"
        return unpickler_for(name), (self.cluster_ref(), queue, id, codec)

    remade_kv = reduce_kv
    """@private The former name."""
    remade_ticket = reduce_ticket
    """@private The former name."""

    @property
    def name(self) -> str:
        """The cluster's name."""
        return self.cluster_spec.name

    @property
    def uuid(self) -> str:
        """The cluster's identity, which differs from that of any other cluster of the same name."""
        return self.cluster_spec.cluster_uuid

    @overload
    def kv(self) -> AsyncKv[bytes]: ...
    @overload
    def kv(self, codec: ValueCodec[V]) -> AsyncKv[V]: ...
    @overload
    def kv(self, codec: str | ValueCodec[Any], *, strict: bool = ...) -> AsyncKv[Any]: ...
    def kv(self, codec: Any = "bytes", *, strict: bool = True) -> AsyncKv[Any]:
        """The cluster's key-value store; with a codec, it stores Python objects instead of bytes.

        Args:
            codec: "bytes", "msgpack", "json", "cloudpickle", or a codec of your own. "cloudpickle"
                runs code when it reads: use it only if you trust everyone who can write.
            strict: raise BadArgument for a value that the codec cannot read. Otherwise it comes
                back as a `raycons.Unreadable`.
        """
        self.check_open()
        kv: AsyncKv[Any] = AsyncKv(self.client, codec if strict else TolerantCodec(codec))
        kv.holder = self
        return kv

    # --- state ------------------------------------------------------------------------------------

    async def status(self, *, timeout: float = 10.0) -> ClusterStatus:
        """The current state of every replica and of the whole cluster.

        It does not wait for silent members: after some seconds, it shows them as unreachable.

        Raises Closed after `stop`; ClusterLost if the cluster is gone for good; Unavailable if it
        was stopped elsewhere, if no member can be found, or after `timeout` seconds.
        """
        self._check_usable("status")
        timeout = check_seconds("timeout", timeout)
        silent = f"cluster {self.name!r} did not report its status; Ray's head may be down: retry"
        async with with_deadline(timeout, silent):
            share_s = SHARE * timeout
            self._actors.forget_old_ray()
            had_actors = bool(self._actors.ids)
            named, ray_error = await self._members_in_ray(min(HEAD_S, share_s))
            answers, notes = await asyncio.gather(
                collect_statuses(self.client, self._actors, named, min(MEMBERS_S, share_s)),
                self._supervisor_notes(ray_error, min(NOTES_S, share_s)),
            )
            if not any(map(has_answered, answers.values())) and not self._actors.ids:
                # A supervisor restores members that have just ended.
                if ray_error or not had_actors or not await has_supervisor(self.name):
                    await find_live_members(self.cluster_spec)  # raises the reason
            self._known = newest_configuration(answers) or self._known
        return summarize(
            self.cluster_spec, answers, notes, self.client.leader, self._known, gateway_urls
        )

    async def _members_in_ray(self, seconds: float) -> tuple[list[PeerId], str]:
        """The members that have an actor, or the reason why Ray does not list them.

        `seconds` are for a connection to Ray's head, and again for its answer.
        """
        try:
            async with asyncio.timeout(seconds):
                away = await call_in_thread(is_head_down)
            if not away:
                async with asyncio.timeout(seconds):
                    return await call_in_thread(running_members, self.name), ""
        except Unavailable as error:
            return [], str(error)
        except TimeoutError:
            pass
        return [], head_down_note(joined_head())

    async def _supervisor_notes(self, ray_error: str, seconds: float) -> tuple[str, ...]:
        """What the supervisor reports, or the reason why Ray cannot reach it."""
        import ray

        if ray_error:
            return (ray_error,)
        try:
            async with asyncio.timeout(seconds):
                supervisor = await self._supervisor()
                notes: tuple[str, ...] = await supervisor.notes.remote()
        except (Unavailable, TimeoutError, ray.exceptions.RayError):
            return ("the supervisor does not answer; lost replicas are not replaced meanwhile",)
        return notes

    async def queue_stats(
        self,
        start: str = "",
        limit: int = 100,
        *,
        only: Which = "all",
        timeout: float | None = None,
    ) -> QueuePage:
        """Up to 200 queues from the name `start` on, with their ages, and the totals of all queues.

        `only`: "failed" selects the queues with failed items; "idle" those with free items, of
        which none is taken. Unlike `queues`, this takes the same work however many there are.
        """
        self.check_open()
        return await queue_page(self.client, start, limit, only, timeout)

    async def limit_stats(
        self, start: str = "", limit: int = 100, *, timeout: float | None = None
    ) -> LimitPage:
        """Up to 200 rate limits that are in use, from the name `start` on."""
        self.check_open()
        return await limit_page(self.client, start, limit, timeout)

    async def digest(self, member: PeerId, *, timeout: float = 60.0) -> tuple[int, str]:
        """The applied index of a member, and the digest of its logical state at that index.

        Equal replicas have equal digests at equal indexes. This reads the whole state, and is slow.
        Raises NoSuchMember; BadArgument for a member without a state, with separate roles;
        Unavailable if the member does not answer within `timeout` seconds.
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

    # --- members ----------------------------------------------------------------------------------

    async def transfer_leader(self, to: PeerId = 0, *, timeout: float = 10.0) -> PeerId:
        """Hand leadership to member `to` (0: the most caught-up one); returns the new leader.

        Raises NoSuchMember; BadArgument for a member that cannot lead, with separate roles;
        Unavailable if the member does not catch up within `timeout` seconds.
        """
        self._check_usable("transfer_leader")
        to, timeout = _member_id(to), check_seconds("timeout", timeout)
        clock = asyncio.get_running_loop().time
        deadline = clock() + timeout
        duty = (await self._check_member(to, timeout)).duty if to else Duty.PROPOSER
        if duty not in (Duty.ALL, Duty.PROPOSER):
            role = duty.name.lower()
            raise BadArgument(f"member {to} cannot lead: its role is {role}; name a proposer")
        left_s = max(0.001, deadline - clock())
        managed = await self.client.change_members(TransferLeadership(to), timeout_s=left_s)
        return managed.value

    async def sync(self, *, timeout: float | None = 60.0) -> None:
        """Wait until the cluster's archive has all writes that were answered before this call.

        They then survive the loss of all disks. Without an archive, this returns at once.

        Raises ArchiveError after `timeout` seconds (None: when the lag exceeds `max_lag`), with the
        cause; the writes stay on the disks. Raises ClusterLost if the cluster has continued without
        those disks.
        """
        self.check_open()
        await sync(self.client, None if timeout is None else check_seconds("timeout", timeout))

    async def backup(
        self, file: str | os.PathLike[str], *, progress: Progress | None = None
    ) -> Backup:
        """Write everything that the cluster has at this moment into `file`; see `raycons.restore`.

        The cluster serves meanwhile. `file` is replaced only when the backup is complete. It has
        all keys, queues, steps and durable actors, without the history of the keys. `progress` is
        called with the bytes that were copied, and about how many there are (0: not known yet).

        Raises Unsupported for clusters without a log; Unavailable; OSError.
        """
        from raycons.backups.saving import save

        self._check_usable("backup")
        return await save(self.cluster_spec, self.client, Path(file), progress)

    async def add_member(self, *, timeout: float = 60.0) -> PeerId:
        """Add a voter on the host with the fewest members; returns its id once it votes.

        Raises Unavailable if the change cannot begin within `timeout` seconds. Raises
        OutcomeUnknown if it has not ended by then, or if the supervisor was lost meanwhile:
        `members` shows the result.
        """
        self._check_usable("add_member")
        id: PeerId = await self._ask_supervisor("add_member", timeout=timeout)
        return id

    async def remove_member(self, id: PeerId, *, timeout: float = 60.0) -> None:
        """Remove a member from the cluster; its data stays on its host's disk.

        Raises NoSuchMember; LastVoter for the only voter; the same as `add_member`.
        """
        self._check_usable("remove_member")
        await self._ask_supervisor("remove_member", _member_id(id), timeout=timeout)

    async def members(self, *, timeout: float | None = None) -> tuple[PeerId, ...]:
        """The ids of the voters, and of members that are about to vote.

        Raises Unavailable if no leader answers within `timeout` seconds; None: as for keys.
        """
        self._check_usable("members")
        return tuple(sorted((await self._configuration(timeout)).ids))

    async def fault(
        self, member: PeerId, *, isolate: bool, clients: bool = True, timeout: float = 10.0
    ) -> None:
        """Disconnect a member from its peers and clients, or reconnect it; for tests.

        With `clients=False`, only the other members cannot reach it, but clients can, as on its
        side of a network partition. Raises BadArgument unless the cluster was started with
        fault_injection=True; Unavailable or OutcomeUnknown if the member does not answer within
        `timeout` seconds.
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
                raise Unavailable(f"member {member} of cluster {self.name!r} does not answer")
        try:
            async with with_deadline(max(0.001, deadline - clock()), silent, OutcomeUnknown):
                await found.handle.fault.remote(isolate, clients)
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None

    async def kill_member(self, member: PeerId, *, timeout: float = 10.0) -> None:
        """End the process of a member at once, on whichever host; for tests. Ray starts it again.

        Raises BadArgument unless the cluster was started with fault_injection=True; Unavailable
        if the member has no process, or Ray does not answer within `timeout` seconds.
        """
        import ray

        self._check_usable("kill_member")
        member, timeout = _member_id(member), check_seconds("timeout", timeout)
        if not self.cluster_spec.settings.fault_injection:
            raise BadArgument(f"cluster {self.name!r} was started without fault_injection=True")
        async with with_deadline(timeout, "Ray did not answer; its head may be down"):
            actor = await call_in_thread(actor_named, member_name(self.name, member))
            if actor is None:
                raise Unavailable(f"cluster {self.name!r} has no running member {member}")
            await call_in_thread(lambda: ray.kill(actor, no_restart=False))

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
                supervisor = await self._supervisor()
                return await getattr(supervisor, method).remote(*arguments, timeout)
        except ray.exceptions.RayTaskError as error:
            raise unwrap_ray_error(error) from None
        except ray.exceptions.RayError as error:
            raise OutcomeUnknown(
                f"the supervisor of {self.name!r} ended, or Ray lost the call to it or the answer;"
                f" see status(): {error}"
            ) from error

    async def _supervisor(self) -> Any:
        supervisor = await call_in_thread(actor_named, supervisor_name(self.name))
        if supervisor is None:
            raise Unavailable(
                f"cluster {self.name!r} has no supervisor; raycons.start({self.name!r}) makes one"
            )
        return supervisor

    # --- end --------------------------------------------------------------------------------------

    async def close(self) -> None:
        """Release the handle; the cluster continues. Operations in progress end with an error."""
        self._closed = True
        _open.discard(self)
        await self.client.close()

    _is_ending = staticmethod(sys.is_finalizing)  # the name `sys` may be gone by then

    def __del__(self) -> None:
        # A program that exits closes everything: no reason to warn.
        if not self._closed and not self._is_ending():
            warnings.warn(
                f"a handle on cluster {self.name!r} was dropped without close(); use it in a with "
                "statement, or close it",
                ResourceWarning,
                source=self,
                stacklevel=2,
            )
            self.client.drop()

    def _check_usable(self, method: str) -> None:
        """Raise InsideForkedProcess, or Closed, if `method` cannot run."""
        refuse_fork(f"{method}()")
        self.check_open()

    def check_open(self) -> None:
        """Raise Closed after `close`, and after a `stop` from this process."""
        if self._closed:
            raise Closed(
                f"this handle on cluster {self.name!r} is closed, or the cluster was stopped; "
                f"raycons.connect({self.name!r}) gives a new one"
            )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.close()

    def _ipython_display_(self) -> None:
        display_later(self, self._html_table)

    async def _html_table(self) -> str | None:
        """The table for a notebook; None: the cluster does not answer."""
        try:
            status = await self.status(timeout=DISPLAY_S)
        except RayconsError:
            return None
        return html_table(
            f"cluster {self.name!r}: {status.protocol}, term {status.term}",
            ("member", "state", "role", "host", "committed", "lag"),
            [(m.id, m.state, m.role, m.hostname, m.commit, m.lag) for m in status.replicas],
        )

    def __repr__(self) -> str:
        return f"AsyncCluster({self.name!r}, uuid={self.uuid!r})"


async def connect_cluster(
    name: str, client: ClientSettings | None = None, *, timeout_s: float = 60.0
) -> AsyncCluster:
    """A handle on the running cluster `name`; raises as `open_connection` does."""
    return AsyncCluster._of(await open_connection(name, client, timeout_s=timeout_s))
