"""Hosts on which runs begin and end: the shipped archiver, with simulated members and clients."""

import contextlib
from collections import Counter
from collections.abc import Coroutine, Sequence
from typing import Any

import msgspec

from raycons.config import MemberSettings
from raycons.consensus.contract import Entry
from raycons.errors import ArchiveError, MembersMissing, RayconsError, Unavailable
from raycons.features.archive.core.claims import Superseded, read_claims
from raycons.features.archive.core.format import Claim, Snapshot
from raycons.features.archive.core.takeover import (
    Disks,
    Fallback,
    Members,
    Request,
    destroy,
    rejoin_run,
    start_run,
)
from raycons.features.archive.core.writer import Sizes, Writer
from raycons.lab.simulation.world import Violation, World
from raycons.runtime.member.protocol import (
    AwaitArchived,
    BackupChunk,
    GetStatus,
    LogTail,
    StatusReply,
    Submit,
)
from raycons.runtime.member.replay import Replay
from raycons.runtime.member.serving.archiving import Link
from raycons.runtime.member.storage.layout import EMPTY
from raycons.runtime.state_machines.kv.commands import Put
from raycons.runtime.state_machines.sessions.commands import Execute, OpenSession
from raycons.runtime.store.memory import MemoryStore
from raycons.selftest.simulation.archive.auditor import Auditor
from raycons.selftest.simulation.archive.bucket import URL, SimulatedBucket
from raycons.selftest.simulation.archive.disks import SimulatedDisks
from raycons.selftest.simulation.transactions.tasks import Pause, Process

NAME = "sim"
SIZES = Sizes(object_bytes=2000, log_bytes=3000, request_bytes=600)
MAX_LAG_S = 15.0
START_S = 40.0  # the timeout of a start
SLOW_HOSTS_S = 20.0  # from its beginning, the longest wait for hosts with disks
ARCHIVER, CLIENT = 1, 2


class Archiver(Process):
    """One process of an archiver; the `Runtime` and the `Source` of its writer."""

    store_format = 0

    def __init__(self, site: Site) -> None:
        super().__init__(site.world)
        self.writer: Writer | None = None
        self._site = site
        self._copy: list[BackupChunk] = []

    def now(self) -> float:
        return self.world.now

    date = now

    def random(self) -> int:
        return self._site.random.getrandbits(62) + 1

    async def sleep(self, seconds: float) -> None:
        await Pause(max(0.0, seconds))

    def spawn(self, work: Coroutine[Any, Any, None]) -> None:
        self.start(work)

    @property
    def wanted(self) -> int:
        return self._site.wanted

    async def tail(self, after: int, max_bytes: int) -> LogTail:
        count = self._site.random.randint(1, 8) if max_bytes else 0
        return (await self._members()).tail(after, count)

    async def piece(self, copy: int, number: int) -> BackupChunk:
        disks = await self._members()
        if not number:
            self._copy = disks.copy(copy)
        return self._copy[number]

    async def wait(self, seconds: float, beyond: int) -> None:
        await self.sleep(0.0 if self.wanted > beyond else seconds)

    def progressed(self) -> None:
        if self.writer is not None:
            self._site.ask(ARCHIVER, GetStatus(0, archive=self.writer.report()))

    async def report(self) -> None:
        """Report to the members once a second."""
        while True:
            self.progressed()
            await Pause(1.0)

    async def _members(self) -> SimulatedDisks:
        site = self._site
        await Pause(site.random.uniform(0.0, 0.02))
        if site.disks is None or site.random.random() < site.bucket.loss / 4:
            raise Unavailable("no leader")
        return site.disks


class Site:
    """Some hosts with a Ray, on which a job is submitted again and again; `takeover.Hosts`."""

    def __init__(
        self, id: int, world: World, bucket: SimulatedBucket, auditor: Auditor, events: Counter[str]
    ) -> None:
        self.id, self.world, self.bucket, self.events = id, world, bucket, events
        self.random = world.random(f"site {id}")
        self.disks: SimulatedDisks | None = None
        self.claim: Claim | None = None  # of the run that serves
        self.archivers: list[Archiver] = []  # the last is the present one
        self.name = NAME
        self.is_impatient = False  # it does not wait for the owner, which safety must not need
        self.has_moved = False  # its starts say that the archive had another address
        self.wanted = 0
        self.syncs = 0  # that have returned
        self._auditor = auditor
        self._clients = Process(world)
        self._unconfirmed: dict[bytes, tuple[int, float]] = {}  # key -> its index, and its time
        self._written = 0
        self._submitted_at = 0.0

    # --- what happens to a site -------------------------------------------------------------------

    def submit(self) -> None:
        """Start the cluster, unless it runs or starts."""
        if not self.archivers:
            self._submitted_at = self.world.now
            self.archivers.append(archiver := Archiver(self))
            archiver.start(self._start(archiver))

    def crash(self) -> None:
        """End all processes; the disks stay."""
        for process in (*self.archivers, self._clients):
            process.crash()
        self.archivers, self.claim, self._unconfirmed, self.wanted = [], None, {}, 0

    def replace_archiver(self, *, lives: bool) -> None:
        """Ray starts another process of the archiver, perhaps although the old one `lives`."""
        if self.claim is not None and len(self.archivers) < 3:
            if not lives:
                self.archivers.pop().crash()
            self.archivers.append(archiver := Archiver(self))
            archiver.start(self._rejoin(archiver))

    def stop(self, *, destroys: bool) -> None:
        """End the run in order."""
        if self.claim is not None and (writer := self.archivers[-1].writer) is not None:
            for twin in self.archivers[:-1]:
                twin.crash()
            self.claim = None
            self.archivers[-1].start(self._stop(self.archivers[-1], writer, destroys))

    async def _start(self, archiver: Archiver) -> None:
        uuid, deadline = f"{archiver.random():x}", self.world.now + START_S
        request = Request(self.name, f"site {self.id}", uuid, deadline, self.has_moved, SIZES)
        try:
            started = await start_run(self.bucket, request, self, archiver)
        except RayconsError as error:
            self.world.log_event("refused", self.id, error)
            self.events[f"start refused: {type(error).__name__}"] += 1
            if "destroy" in str(error):  # as the message advises
                self.disks = None
            if "frees the address" in str(error):
                await self._free_address(archiver)
            self.name = NAME
            self._end_soon(archiver)
            return
        assert self.disks is not None
        self.claim, archiver.writer = started.writer.claim, started.writer
        self.world.log_event(started.origin, self.id, self.claim.run, self.disks.applied)
        self.events[started.origin.value] += 1
        self._auditor.began(self.claim, self.disks.keys())
        archiver.start(archiver.report())
        self._clients.start(self._work(self.claim, self.disks))

    async def _free_address(self, archiver: Archiver) -> None:
        with contextlib.suppress(ArchiveError):
            claims = await read_claims(self.bucket)
            if claims.living is not None and not claims.begun:
                await destroy(self.bucket, claims.living, "", archiver)

    async def _rejoin(self, archiver: Archiver) -> None:
        assert self.disks is not None and self.disks.link is not None
        members, link = Members(archiver, ""), self.disks.link
        while archiver.writer is None:
            try:
                archiver.writer = await rejoin_run(self.bucket, link, members, archiver, SIZES)
            except Superseded:
                self._end_soon(archiver)
                return
            except RayconsError:
                await Pause(1.0)
        self.events["rejoined"] += 1
        await archiver.report()

    async def _stop(self, archiver: Archiver, writer: Writer, destroys: bool) -> None:
        writer.close()
        archiver.progressed()
        if await writer.flush(self.world.now + 10.0):
            self.events["ended in order"] += 1
            self._auditor.confirmed(writer.claim, self._unconfirmed)
        await writer.end()
        if destroys:
            self._clients.crash()
            self.disks = archiver.writer = None
            try:
                if await destroy(self.bucket, writer.claim, "", archiver):
                    self.events["destroyed"] += 1
            except ArchiveError:
                self.events["destruction interrupted"] += 1
        self._end_soon(archiver)

    def _end_soon(self, archiver: Archiver) -> None:
        self.world.after(0.0, lambda _: self.crash() if archiver in self.archivers else None)

    # --- clients ----------------------------------------------------------------------------------

    def ask(self, client: int, message: Any) -> bool:
        """Give the guard a message; returns whether it lets the message pass."""
        assert self.disks is not None
        return not self.disks.guard.takes(client, message, self.world.now)

    async def _work(self, claim: Claim, disks: SimulatedDisks) -> None:
        """Write keys, and call `sync` now and then."""
        session = number = request = awaited = 0
        while True:
            await Pause(self.random.expovariate(2.0))
            if (CLIENT, request) in {
                (to, each.request) for to, each in disks.sent if type(each) is StatusReply
            }:
                keys = [key for key, (index, _) in self._unconfirmed.items() if index <= awaited]
                self._auditor.confirmed(claim, keys)
                self._unconfirmed = {k: v for k, v in self._unconfirmed.items() if v[0] > awaited}
                self.syncs, awaited = self.syncs + 1, 0
            disks.sent.clear()
            if not self.ask(CLIENT, Submit(0, 0, b"")):
                self.events["write refused"] += 1
                if any(each.writer and each.writer.superseded for each in self.archivers):
                    self.events["superseded"] += 1
                    self._end_soon(self.archivers[-1])
                continue
            self._check_lag(disks)
            if not session:
                disks.commit(OpenSession(self.random.randbytes(16), 3600.0))
                session = disks.applied
                self._auditor.handed_out(disks.uuid, disks.founder, "session", session)
            number, self._written = number + 1, self._written + 1
            key = b"%d/%d" % (self.id, self._written)
            body = msgspec.Raw(msgspec.msgpack.encode([Put(key, b"")]))
            disks.commit(Execute(session, number, number, body))
            self._auditor.handed_out(disks.uuid, disks.founder, "revision", disks.revision)
            self._unconfirmed[key] = disks.applied, self.world.now
            if not awaited and self.random.random() < 0.6:
                request, awaited = request + 1, disks.applied
                self.wanted = awaited
                self.ask(CLIENT, GetStatus(request, archive=AwaitArchived(awaited)))

    def _check_lag(self, disks: SimulatedDisks) -> None:
        archived = disks.guard.status(self.world.now)["archive_index"]
        times = [at for index, at in self._unconfirmed.values() if index > archived]
        if times and self.world.now - min(times) > MAX_LAG_S + 1.0:
            lag = f"{self.world.now - min(times):.0f} s"
            raise Violation("lag-is-bounded", f"site {self.id} writes while it is {lag} behind")

    # --- for `start_run` --------------------------------------------------------------------------

    async def resume(self, fallback: Fallback) -> Disks | None:
        await Pause(self.random.uniform(0.0, 0.1 if self.disks is None else 1.0))
        if self.disks is None:
            return None
        if not self.disks.is_whole and fallback is Fallback.NEVER:
            raise MembersMissing("bring the hosts back, or destroy the cluster")
        if not self.disks.is_whole and fallback is Fallback.AFTER_A_WAIT and not self.is_impatient:
            await Pause(max(0.0, self._submitted_at + SLOW_HOSTS_S - self.world.now))
        self.disks.boot()
        return Disks(self.disks.uuid, self.disks.link, self.disks.is_whole)

    async def resumed(self) -> Members:
        return Members(self.archivers[-1], "")

    async def keep(self, claim: Claim) -> None:
        await Pause(0.01)
        assert self.disks is not None
        self.disks.link = _link(claim)
        self.disks.guard.keep(self.disks.link, self.world.now)

    async def set_aside(self) -> None:
        self.events["disks set aside"] += 1
        self.disks = None

    def sink(self) -> Site:
        return self

    async def begin(self, snapshot: Snapshot) -> None:
        self._replay = Replay(MemoryStore(), MemberSettings(), snapshot.base)

    async def add(self, pieces: Sequence[bytes]) -> None:
        self._replay.add(pieces)

    async def apply(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self._replay.apply(entry)

    async def found(self, claim: Claim, *, is_loaded: bool) -> Members:
        base, records = self._replay.continued() if is_loaded else (EMPTY, iter(()))
        self.disks = SimulatedDisks(self.world, claim.uuid, claim.run, base, records)
        self.disks.link = _link(claim)
        self.disks.boot()
        await Pause(self.random.uniform(0.0, 2.0))
        return await self.resumed()

    def is_dead(self, owner: Claim) -> bool:
        return self.is_impatient

    def waits(self, owner: Claim) -> None:
        pass

    def claimed(self, claim: Claim) -> None:
        self.world.log_event("claimed", self.id, claim.run)
        if claim.cluster != NAME:
            raise Violation("one-cluster", f"cluster {claim.cluster!r} has claimed run {claim.run}")

    def reads(self, done_bytes: int, total_bytes: int) -> None:
        pass


def _link(claim: Claim) -> Link:
    run, token, serial = claim.run, claim.token, claim.serial
    return Link(url=URL, run=run, token=token, serial=serial, archiver="", max_lag_s=MAX_LAG_S)
