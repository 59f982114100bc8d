"""A member's store on its host: finds, creates, opens, retires and closes it.

Only `create` makes a store, and only once. `open` never does: Ray runs the constructor of an actor
again with its old arguments, even on a host that lacks the store, or after the loss of its disk.
"""

import asyncio
import contextlib
import logging
import os
import secrets
from pathlib import Path
from typing import NamedTuple

import msgspec

from raycons.consensus.configuration import Duty
from raycons.errors import StoreCorrupt, StoreError
from raycons.runtime.member.ray_support.local_endpoints import publish_endpoint
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.spec import MemberSpec, MemberState
from raycons.runtime.store import directory
from raycons.runtime.store.contract import Store
from raycons.runtime.store.faulty import FaultyStore
from raycons.runtime.store.free_space import SpaceReserve
from raycons.runtime.store.host import exists
from raycons.runtime.store.incarnations import Incarnation, record_opening
from raycons.runtime.store.memory import MemoryStore
from raycons.runtime.store.permissions import restrict_new_files
from raycons.runtime.store.rocks import RocksStore
from raycons.runtime.transport.contract import Address

log = logging.getLogger(__name__)


class NoStoreReason(NamedTuple):
    """Why a member has no store to serve."""

    state: MemberState
    reason: str


class LocalStore:
    """The store of one member, and its directory unless it is in memory."""

    def __init__(self, spec: MemberSpec) -> None:
        restrict_new_files()
        self._spec = spec
        self.root = Path(spec.path) if spec.path else directory.default_root()
        self.path = directory.replica_path(self.root, spec.cluster, spec.id)
        self.store: Store | None = None
        self.faulty: FaultyStore | None = None  # the same store, in clusters with fault_injection
        self.directory: directory.MemberDirectory | None = None
        self.database: RocksStore | None = None  # the same store, without faults
        self.nonce = 0
        self.opening = Incarnation(0, 0)
        self.host = ""
        self.gateways = ""  # see `etcd.hosting.gateway_config`; members only keep it
        self.link: Link | None = None  # to the cluster's archive
        self._notice: int | None = None  # the open file, for a store in memory

    async def open(self) -> NoStoreReason | None:
        """Open the existing store; returns the reason if there is none, or it is retired.

        Raises StoreError, or StoreCorrupt, if the store cannot be opened.
        """
        if self._spec.storage == "memory":
            if self.store is None:
                return NoStoreReason(MemberState.VACANT, "a store in memory ends with its process")
            await self._record_opening(self.store)  # peers must tell it from the last opening
            return None
        self.host = await asyncio.to_thread(directory.host_id, self.root)
        if not (exists(self.path) and self.path.is_dir()):
            return NoStoreReason(MemberState.VACANT, f"there is no store at {self.path}")
        identity = directory.read_identity(self.path)
        if identity.cluster_id != self._spec.uuid:
            return NoStoreReason(
                MemberState.VACANT,
                f"the store at {self.path} belongs to another cluster with this name, "
                f"{identity.cluster_id}",
            )
        if identity.retired is not None:
            self.nonce = identity.nonce
            return NoStoreReason(MemberState.RETIRED, identity.retired)
        held = directory.open(self.root, self._spec.cluster, self._spec.id)
        self.directory = held
        self.nonce = identity.nonce
        held.save_settings(self._spec.settings)
        held.save_secret(self._spec.secret)
        self.gateways = held.gateways()
        self.link = _decode_link(held.link(), self.path)
        await self._open_database(held)
        return None

    async def create(self) -> None:
        """Create an empty store; raises StoreError if there is one."""
        spec = self._spec
        if spec.storage == "memory":
            self.nonce = secrets.randbits(63)
            self.store = MemoryStore()
            await self._record_opening(self.store)
            return
        identity = await asyncio.to_thread(self.create_directory)
        self.nonce = identity.nonce
        self.directory = directory.open(self.root, spec.cluster, spec.id)
        self.directory.save_secret(spec.secret)
        await self._open_database(self.directory)

    def create_directory(self) -> directory.StoreIdentity:
        spec = self._spec
        return directory.create(
            self.root,
            cluster_name=spec.cluster,
            cluster_id=spec.uuid,
            replica=spec.id,
            storage=spec.storage,
            settings=spec.settings,
        )

    async def _open_database(self, held: directory.MemberDirectory) -> None:
        with contextlib.suppress(OSError):  # `open_store` raises a better error
            # Release the reserved space if the disk was full when the last process ended.
            await asyncio.to_thread(lambda: SpaceReserve(held.database_path).check_free_space())
        store = await asyncio.to_thread(held.open_store)
        self.store = self.database = store
        if self._spec.fault_injection:
            self.store = self.faulty = FaultyStore(store)
        await self._record_opening(self.store)

    async def _record_opening(self, store: Store) -> None:
        self.opening = await asyncio.to_thread(record_opening, store)

    async def save_gateways(self, order: str) -> None:
        """Keep the settings of the cluster's etcd gateways; raises StoreError."""
        held = self.directory
        if self.store is None:
            raise StoreError(f"replica {self._spec.id} has no open store")
        if held is not None:
            await asyncio.to_thread(held.save_gateways, order)
        self.gateways = order

    async def keep_link(self, link: Link) -> None:
        """Keep the link to the cluster's archive, durably; raises StoreError."""
        held = self.directory
        if self.store is None:
            raise StoreError(f"replica {self._spec.id} has no open store")
        if held is not None:
            await asyncio.to_thread(held.keep_link, msgspec.json.encode(link))
        self.link = link

    def save_duty(self, duty: Duty) -> None:
        """Record a separate role, which the next actor needs before it has opened the store."""
        if self.directory is not None and duty != Duty.ALL:
            self.directory.save_duty(duty.name)

    def saved_duty(self) -> Duty:
        """What `save_duty` has recorded, for display only."""
        name = directory.read_duty(self.path) if self._spec.storage == "disk" else ""
        return Duty.__members__.get(name, Duty.ALL)

    def save_address(self, address: Address) -> None:
        """Record where the member listens, for programs on this host."""
        import ray

        if self.directory is not None and address.port:
            self.directory.save_address(msgspec.json.encode(address))
        elif address.port and ray.is_initialized():
            self._remove_endpoint()  # of an earlier opening in this process
            with contextlib.suppress(OSError):
                self._notice = publish_endpoint(self._spec, address)

    def _remove_endpoint(self) -> None:
        if self._notice is not None:
            os.close(self._notice)
            self._notice = None

    def retire(self, reason: str) -> None:
        """Mark the store so that no process ever serves it again."""
        try:
            held = self.directory
            if held is None:
                held = directory.open(self.root, self._spec.cluster, self._spec.id)
            held.retire(reason)
        except StoreError as error:
            # An identity file that is unreadable or read-only also prevents the next opening.
            log.critical("event=retire-failed path=%s error=%s", self.path, error)

    def close(self) -> None:
        """Close the store and unlock its directory; this ends a store in memory."""
        if self.store is not None:
            self.store.close()
            self.store = None
        if self.directory is not None:
            self.directory.close()
            self.directory = None
        self._remove_endpoint()


def _decode_link(stored: bytes | None, path: Path) -> Link | None:
    try:
        return None if stored is None else msgspec.json.decode(stored, type=Link)
    except msgspec.MsgspecError as error:  # without it, the member would serve unchecked
        raise StoreCorrupt(f"{path / directory.LINK} cannot be read: {error}") from error
