"""The life of a member in its actor: it opens its store, serves, and restarts after a failure.

    constructor -> opening -> serving            the store is there
                           -> vacant             there is none: wait for `create_store`, or the end
                           -> retired            the store is corrupt
                           -> failed             disk full, read-only or locked: retry
                           -> outdated           the group needs a newer release; also from serving
    serving -> failed        the replica failed: restart from the store after a pause
            -> retired       the store is corrupt, or conflicts with the leader's log; it is kept
    create_store: vacant -> made     bootstrap: made -> serving
                                         -> failed          no port is free: retry

The parts of a member: `local_store` has its store, `member_status` reports about it, and `faults`
injects faults for tests.
"""

import asyncio
import gc
import logging
import os
import pickle
from collections.abc import Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any

from raycons.consensus.configuration import Configuration
from raycons.consensus.contract import CommittedEntryConflict
from raycons.errors import StoreCorrupt, StoreError, Unavailable
from raycons.runtime.member.admission import member_greeting
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.monitoring.metrics import MetricsExporter
from raycons.runtime.member.opening import bootstrap, key_value_limits
from raycons.runtime.member.process import status as member_status
from raycons.runtime.member.process.disk_watch import monitor_disk_space, monitor_files
from raycons.runtime.member.process.faults import InjectedFaults
from raycons.runtime.member.process.local_store import LocalStore
from raycons.runtime.member.process.store_checks import StoreChecks
from raycons.runtime.member.process.trace_subscription import TraceSubscription
from raycons.runtime.member.process.transports import MemberTransports, start_transports
from raycons.runtime.member.protocol import GROUP
from raycons.runtime.member.ray_support import rediscovery
from raycons.runtime.member.ray_support.broken_calls import fail_broken_calls_at_once
from raycons.runtime.member.serving.applier import OutdatedRelease
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.shell import EngineRunner
from raycons.runtime.member.spec import (
    MemberInfo,
    MemberSpec,
    MemberState,
    TraceEvents,
    with_default_window,
)
from raycons.runtime.member.storage.layout import (
    EMPTY,
    FIRST_GENERATION,
    GroupKeys,
    LogBase,
    read_identity,
)
from raycons.runtime.member.storage.state_view import SnapshotInstaller
from raycons.runtime.stamps import current_stamp, date_stamp
from raycons.runtime.state_machines.contract import Machine, State
from raycons.runtime.state_machines.kv import KeyValueMachine
from raycons.runtime.state_machines.sessions.table import SessionTable
from raycons.runtime.store.contract import Space, Store
from raycons.runtime.transport.contract import Address, PeerId
from raycons.runtime.transport.tasks import report_death

if TYPE_CHECKING:
    from raycons.runtime.member.process.user_object import UserObject

log = logging.getLogger(__name__)

REOPEN_AFTER_S = 1.0  # the pause before a failed member restarts
STEADY_S = 60.0  # a member that served for less than this before it failed may soon fail again
BROKE_AGAIN_S = 10.0  # the pause before such a member restarts
MAINTENANCE_S = 1.0  # between publications of metrics, and checks for unreachable peers
FIRST_SEARCH_S = 0.1  # after a restart, because the peers may have moved
UNREACHABLE_S = 3.0  # after this time without a connection, a peer is looked up through Ray


class MemberProcess:
    """One member, on the event loop of its actor."""

    def __init__(self, spec: MemberSpec) -> None:
        self.spec = spec
        self.state = MemberState.OPENING
        self.reason = ""
        self.local = LocalStore(spec)
        self.shell: EngineRunner | None = None
        self.user_object: UserObject | None = None
        self.duty = spec.duty
        self.opened_in_s = 0.0
        # The state of a backup, before the member serves.
        self._loading: SnapshotInstaller | None = None
        self._transports: MemberTransports | None = None
        self._trace = TraceSubscription(spec.id)
        self.faults = InjectedFaults(spec, self.local, self._trace)
        if spec.transport == "actor":
            fail_broken_calls_at_once()
        self._loop = asyncio.get_running_loop()
        self._began = boottime()
        self._serving_since = self._began
        self._changing = asyncio.Lock()
        self._opened = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self.dead_tasks: list[str] = []  # each with its exception
        self._spawn(self._open())

    # --- opening ----------------------------------------------------------------------------------

    async def _open(self) -> None:
        """Open the store and serve; retry after errors that may be temporary."""
        while self.state in (MemberState.OPENING, MemberState.FAILED):
            try:
                async with self._changing:
                    await self._open_once()
            except StoreCorrupt as error:
                self._retire_corrupt(error)
            except StoreError as error:
                self._set_state(MemberState.FAILED, str(error))
            except OutdatedRelease as error:
                self._set_state(MemberState.OUTDATED, str(error))
            except Exception as error:
                log.exception("event=open-failed replica=%d", self.spec.id)
                self._set_state(MemberState.FAILED, f"{type(error).__name__}: {error}")
            self._opened.set()
            if self.state in (MemberState.FAILED, MemberState.RETIRED, MemberState.OUTDATED):
                await self._undo_open()
            if self.state is MemberState.FAILED:
                await asyncio.sleep(REOPEN_AFTER_S)

    async def _open_once(self) -> None:
        if self.spec.storage == "memory":
            self.local.host = self.node  # without a disk, there is no other identity of the host
        absence = await self.local.open()
        if absence is not None:
            self._set_state(*absence)
            return
        await self._serve_if_bootstrapped()
        self.opened_in_s = round(boottime() - self._began, 3)

    async def _serve_if_bootstrapped(self) -> None:
        """Serve, unless the store is new and waits for its first configuration."""
        store = self.local.store
        assert store is not None
        if store.get(Space.META, GroupKeys(GROUP).identity) is not None:
            await self._serve(store)
        else:
            self._set_state(MemberState.MADE, "waits for its first configuration")

    # --- starting a new replica -------------------------------------------------------------------

    async def create_store(self) -> MemberInfo:
        """Create this replica's store; raises StoreError unless the member is vacant."""
        await self._opened.wait()
        async with self._changing:
            if self.state is not MemberState.VACANT:
                raise StoreError(
                    f"replica {self.spec.id} of {self.spec.cluster!r} is {self.state.value}, not "
                    "vacant: a store is created only once"
                )
            await self.local.create()
            await self._serve_if_bootstrapped()
        return await self.info()

    async def load_chunk(self, number: int, piece: bytes) -> None:
        """Write a piece of a backup into a new store, beginning with number 0."""
        async with self._changing:
            store = self.local.store
            if self.state is not MemberState.MADE or store is None:
                raise StoreError(f"replica {self.spec.id} is {self.state.value}, not newly created")
            if number == 0:
                write = None if self.local.database is None else self.local.database.write_unlogged
                self._loading = SnapshotInstaller(store, GROUP, FIRST_GENERATION, write)
            if self._loading is None:
                raise StoreError(f"replica {self.spec.id} restarted while it was being restored")
            await self._loop.run_in_executor(None, self._loading.add, piece)

    async def bootstrap(
        self,
        configuration: Configuration,
        addresses: dict[PeerId, Address],
        base: LogBase = EMPTY,
    ) -> MemberInfo:
        """Write the first configuration into a new store, and serve.

        `configuration` lists the founders of a new group; it is empty for a replica that joins.
        `base` is the last entry that the state of a backup includes, if one was loaded. If
        the member has its configuration but cannot serve, for example without a free port, this
        raises, and the member retries.
        """
        async with self._changing:
            store = self.local.store
            if self.state is not MemberState.MADE or store is None:
                raise StoreError(
                    f"replica {self.spec.id} of {self.spec.cluster!r} is {self.state.value}, not "
                    "newly created: its first configuration is set only once"
                )
            if base != EMPTY and self.spec.duty.applies and self._loading is None:
                raise StoreError(f"replica {self.spec.id} restarted after it was restored")
            if self._loading is not None and self.local.database is not None:
                await self._loop.run_in_executor(None, self.local.database.flush)
            bootstrap(
                store,
                GROUP,
                self.spec.id,
                self.local.nonce,
                configuration,
                self.spec.protocol,
                self.spec.duty,
                base,
            )
            await self._loop.run_in_executor(None, store.sync)
            try:
                await self._serve(store, search_after_s=MAINTENANCE_S)  # the addresses follow
            except Exception as error:
                self._set_state(MemberState.FAILED, f"{type(error).__name__}: {error}")
                await self._undo_open()
                self._spawn(self._open())
                raise
        self.update_addresses(addresses)
        return await self.info()

    # --- serving ----------------------------------------------------------------------------------

    async def _serve(self, store: Store, search_after_s: float = FIRST_SEARCH_S) -> None:
        spec = self.spec
        self.duty = read_identity(store, GROUP).duty
        self.local.save_duty(self.duty)
        greeting = member_greeting(spec.uuid, spec.id, self.local.nonce, self.local.opening)
        make_shell = pickle.loads(spec.runner) if spec.runner else EngineRunner
        shell: EngineRunner = make_shell(
            greeting=greeting,
            store=store,
            make_machine=self._make_machine,
            raft=with_default_window(spec.raft, spec.settings),  # Ray keeps an earlier `spec`
            member=spec.member,
            durable_store=spec.storage == "disk",
            failed=self._failed,
            retired=self._retire_by_group,
            process_status=partial(member_status.process_status, self),
            stamp=current_stamp if spec.state_machine else date_stamp,
        )
        self.shell = shell
        shell.store_checks = StoreChecks(self.local)
        if self.local.link is not None:
            shell.archiving.open(self.local.link, boottime())
        self._transports = await start_transports(spec, greeting, shell, store)
        self.faults.attach(shell.gate)
        self.local.save_address(self._transports.transport.address)
        self._serving_since = boottime()
        shell.start(self._transports.transport)
        self._set_state(MemberState.SERVING, "")
        # The objects that exist now live as long as the process. Exempt them from garbage
        # collection, and collect less often than every few hundred messages. A collection here
        # would block the loop for 0.07 to 0.14 s, and find few objects after a normal start.
        gc.freeze()
        gc.set_threshold(50_000, 20, 50)
        self._spawn(self._maintain(shell, search_after_s))
        if self.user_object is not None:
            self._spawn(self.user_object.maintain(shell))
        database = self.local.database
        if database is not None:
            self._spawn(monitor_disk_space(shell, self.local.root, database))
            self._spawn(monitor_files(shell, self.local.path, database))

    def _make_machine(self, state: State) -> Machine:
        bounds = key_value_limits(self.spec.member)
        if self.spec.state_machine:
            from raycons.runtime.member.process.user_object import UserObject

            if self.user_object is None:
                self.user_object = UserObject(self.local.path if self.local.directory else None)
            return self.user_object.make_machine(state, bounds, self._may_delete)
        return SessionTable(KeyValueMachine(state, bounds, self._may_delete), state)

    def _may_delete(self, size_bytes: int) -> bool:
        return self.shell is None or self.shell.may_delete(size_bytes)

    async def _maintain(self, shell: EngineRunner, pause: float) -> None:
        """Publish metrics and look for unreachable peers, after `pause` and then every second."""
        commit = shell.engine.status(boottime()).get("commit", 0)
        exporter = MetricsExporter(self.spec.cluster, self.spec.id, commit)
        while self.state is MemberState.SERVING:
            await asyncio.sleep(pause)
            pause = MAINTENANCE_S
            try:
                shell.publish_metrics(exporter)
                self._trace.expire(shell)
                missing = shell.unreachable(UNREACHABLE_S)
                if missing:
                    found = await rediscovery.find_members(
                        self.spec.cluster, self.spec.uuid, missing
                    )
                    shell.record_addresses(rediscovery.addresses(found))
                    if not found:
                        pause = UNREACHABLE_S
            except Exception:
                log.exception("event=upkeep-failed replica=%d", self.spec.id)

    def update_addresses(self, addresses: dict[PeerId, Address]) -> None:
        """Learn the addresses of peers, from the caller that started them."""
        if self.shell is not None and self.state is MemberState.SERVING:
            self.shell.record_addresses(
                {id: at for id, at in addresses.items() if id != self.spec.id}
            )

    async def keep_link(self, link: Link) -> None:
        """Record the archive and the run that the store belongs to, unless it has a later one."""
        async with self._changing:
            if self.local.link is None or self.local.link.serial <= link.serial:
                await self.local.keep_link(link)
                if self.shell is not None:
                    self.shell.archiving.keep(link, boottime())

    # --- failures and the end ---------------------------------------------------------------------

    def _failed(self, error: BaseException) -> None:
        """Stop a replica that cannot continue, without writing anything more."""
        log.critical("event=replica-broke replica=%d", self.spec.id, exc_info=error)
        if isinstance(error, StoreCorrupt):
            self._retire_corrupt(error)
        elif isinstance(error, StoreError):
            # The state of the disk is unknown now, so a new process must read it.
            os._exit(74)
        elif isinstance(error, OutdatedRelease):
            self._set_state(MemberState.OUTDATED, str(error))
        elif isinstance(error, CommittedEntryConflict):
            # After a restart, it might not know that the entry was committed, and would cut it.
            self._retire(
                f"{error}, which the leader lacks: other members have lost acknowledged writes, "
                f"and {self.local.path} may hold the only copy; save it with "
                "`raycons backup FILE --from-store FOLDER`"
            )
        else:
            self._spawn(self._restart(f"{type(error).__name__}: {error}"))
        if self.shell is not None:
            self._spawn(self.shell.abandon())

    async def _restart(self, reason: str) -> None:
        """Restart from the store after a pause, as after a crash."""
        self._set_state(MemberState.FAILED, reason)
        steady = boottime() - self._serving_since >= STEADY_S
        await asyncio.sleep(REOPEN_AFTER_S if steady else BROKE_AGAIN_S)
        if self.spec.storage != "memory":
            os._exit(70)  # Ray starts the next process
        await self._open()  # in the same process, which has the store in memory

    def _retire_by_group(self, reason: str) -> None:
        self._retire(reason)
        if self.shell is not None:
            self._spawn(self.shell.abandon())

    def _retire_corrupt(self, error: StoreCorrupt) -> None:
        """Retire, with the path of the store, which the error may lack."""
        path = self.local.path
        self._retire(str(error) if str(path) in str(error) else f"{path}: {error}")

    def _retire(self, reason: str) -> None:
        self._set_state(MemberState.RETIRED, reason)
        self.local.retire(reason)

    async def close(self) -> None:
        """Write everything to disk and close the store; the actor can be killed afterwards."""
        async with self._changing:
            self._set_state(MemberState.CLOSED, "the cluster was stopped")
            for task in self._tasks:
                if task is not asyncio.current_task():
                    task.cancel()
            if self.shell is not None:
                await self.shell.stop()
            if self.user_object is not None:
                self.user_object.host.close()
            if self.local.store is not None:
                await self._loop.run_in_executor(None, self.local.store.sync)
            self.local.close()

    async def _undo_open(self) -> None:
        """Undo a failed opening, but keep a store in memory for the next one."""
        if self.shell is not None:
            await self.shell.abandon()
            self.shell = None
        if self.spec.storage != "memory":
            self.local.close()
        gc.collect()  # a store's caches are in a reference cycle, which `_serve` would freeze

    # --- what others ask --------------------------------------------------------------------------

    async def info(self) -> MemberInfo:
        """The member's identity and address, after the first attempt to open its store."""
        await self._opened.wait()
        return member_status.member_info(self)

    def status(self) -> dict[str, Any]:
        """The status of the process, its store and its replica, as plain values."""
        return member_status.status(self)

    def trace_events(self, most_messages: int, *, anew: bool) -> TraceEvents:
        """The events of this member since the last call; see `TraceSubscription`."""
        serving = self.shell if self.state is MemberState.SERVING else None
        return self._trace.events(serving, most_messages, anew=anew)

    @property
    def node(self) -> str:
        return _node_id()

    @property
    def node_address(self) -> str:
        import ray

        return str(ray.util.get_node_ip_address())  # type: ignore[no-untyped-call]

    @property
    def address(self) -> Address | None:
        """Where the member listens; None before it has served."""
        return self._transports.transport.address if self._transports is not None else None

    @property
    def transports(self) -> MemberTransports:
        """The transports; raises Unavailable while the member does not serve."""
        if self._transports is None or self.state is not MemberState.SERVING:
            raise Unavailable(f"replica {self.spec.id} is {self.state.value}: {self.reason}")
        return self._transports

    # --- helpers ----------------------------------------------------------------------------------

    def _set_state(self, state: MemberState, reason: str) -> None:
        if (state, reason) != (self.state, self.reason):
            log.info(
                "event=member-state cluster=%s replica=%d state=%s reason=%r%s",
                self.spec.cluster,
                self.spec.id,
                state.value,
                reason,
                f" duty={self.duty.name.lower()}" if self.duty else "",
            )
        self.state, self.reason = state, reason

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work, name=getattr(work, "__qualname__", None))
        report_death(task, self.dead_tasks.append)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


def _node_id() -> str:
    import ray

    return str(ray.get_runtime_context().get_node_id())
