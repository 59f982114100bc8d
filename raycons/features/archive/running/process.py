"""What an archiver does: it starts runs, follows one at a time, and ends it in order.

It stores nothing. After a restart it finds its run in the members' link, and its position in the
bucket.
"""

import asyncio
import contextlib
import logging
import platform
import re
import warnings
from datetime import datetime

from msgspec.structs import replace

from raycons.errors import ClusterError, RayconsError
from raycons.features.archive.core.claims import Superseded
from raycons.features.archive.core.format import Claim
from raycons.features.archive.core.retrying import Retrying
from raycons.features.archive.core.takeover import (
    Fallback,
    Members,
    Origin,
    Request,
    Started,
    mark_moved,
    rejoin_run,
    start_run,
)
from raycons.features.archive.core.writer import Sizes, Writer
from raycons.features.archive.running.destruction import destroy_archive
from raycons.features.archive.running.hosts import RayHosts, newest_link, open_source
from raycons.features.archive.running.liveness import RunLiveness
from raycons.features.archive.running.members import ClusterSource
from raycons.features.archive.running.messages import Ending, Progress, StartRequest
from raycons.features.archive.running.summaries import Summaries
from raycons.features.archive.running.tasks import Tasks
from raycons.features.archive.stores import reach_bucket
from raycons.features.autostart import kill_programs
from raycons.runtime.client.syncing import sync
from raycons.runtime.cluster.hosts import encode_settings
from raycons.runtime.cluster.member_actors import find_member_actors, new_uuid
from raycons.runtime.cluster.status import leader_status
from raycons.runtime.member.clock import boottime
from raycons.runtime.member.protocol import ArchiveReport, ArchiveState
from raycons.runtime.member.ray_support.lookup import actor_named, call_in_thread
from raycons.runtime.member.ray_support.naming import supervisor_name

log = logging.getLogger(__name__)

LOOK_S = 1.0  # between two looks at the run, and two attempts to rejoin it


class Run:
    """What this process holds for one run."""

    def __init__(self) -> None:
        self.tasks = Tasks()
        self.presence: RunLiveness | None = None
        self.source: ClusterSource | None = None
        self.writer: Writer | None = None
        self.summaries: Summaries | None = None

    @property
    def url(self) -> str:
        """The address of its archive."""
        return self.source.link.url if self.source and self.source.link else ""

    def summarize(self) -> None:
        """Begin to write summaries; it has a writer."""
        assert self.source is not None and self.writer is not None
        self.summaries = Summaries(self.source.client, self.writer, self.tasks)
        self.tasks.spawn(self.summaries.keep_writing())

    async def close(self) -> None:
        """Stop all its work, without a word to the members or the bucket."""
        self.tasks.cancel()
        if self.presence is not None:
            self.presence.end()
        if self.source is not None:
            await self.source.client.close()


class ArchiverProcess:
    """The archiver of cluster `name`, on the event loop of its actor."""

    def __init__(self, name: str) -> None:
        import ray

        self._name = name
        self._turn = asyncio.Lock()  # starts, ends and the rejoining happen one at a time
        self._run: Run | None = None
        self._hosts: RayHosts | None = None  # of the start in progress
        self._bucket: Retrying | None = None  # likewise
        self._offered: dict[str, str] = {}  # credentials, of the latest start that had some
        self._blocked_reason = ""  # why it has not rejoined its run
        self._tasks = Tasks()
        with warnings.catch_warnings(action="ignore"):  # Ray calls its own deprecated property
            self._is_rejoining = bool(ray.get_runtime_context().was_current_actor_reconstructed)
        self._tasks.spawn(self._watch())

    @property
    def progress(self) -> Progress:
        if self._bucket is not None and self._bucket.blocked_reason:
            return Progress(f"waits, because {self._bucket.blocked_reason}")
        return self._hosts.progress if self._hosts is not None else Progress()

    @property
    def is_idle(self) -> bool:
        """Whether it has no run, and starts none."""
        return self._run is None and not self._is_rejoining and not self._turn.locked()

    async def next_piece(self) -> tuple[bytes, bool]:
        if self._hosts is None:
            raise ClusterError("the archiver restarted while reading the archive")
        return await self._hosts.next_piece()

    # --- start ------------------------------------------------------------------------------------

    def offer(self, credentials: dict[str, str]) -> None:
        """Keep these variables, for the case that the bucket refuses the present credentials."""
        self._offered.clear()
        self._offered.update(credentials)

    async def start(self, request: StartRequest) -> str:
        """Make the cluster serve, as the archive's owner; returns what it did, or ""."""
        async with self._turn:
            if self._is_rejoining:
                await self._rejoin()
            if await self._keeps_running(request):
                return ""
            before, run = self._run, Run()

            def claimed(claim: Claim) -> None:
                run.presence = RunLiveness(claim.token)
                if before is not None and before.url != claim.url:
                    return  # the cluster keeps its old archive until the new one has everything
                if before is not None:
                    before.tasks.cancel()
                self._run, self._is_rejoining = None, False

            self._hosts = hosts = RayHosts(self._name, request, run.tasks, claimed)
            if before is not None and before.writer is not None:
                hosts.own_token = before.writer.claim.token
            try:
                started = await self._start(request, hosts, run)
            finally:
                self._hosts, self._bucket, run.source = None, None, hosts.source
                await hosts.close()
                for each in (before, run):
                    if each is not None and each is not self._run:
                        await each.close()
        log.info("event=run-began cluster=%s origin=%s", self._name, started.origin)
        remarks = [
            await _close_former(url, started, run.tasks, self._offered) for url in hosts.former_urls
        ]
        return _in_words(started, request.archive.url) + "".join(remarks)

    async def _keeps_running(self, request: StartRequest) -> bool:
        """Whether the present run serves. This asks no bucket, which may be away."""
        run, archive = self._run, request.archive
        if run is None or run.source is None or (link := run.source.link) is None:
            return False
        if link.url != archive.url or self._report(run).state == ArchiveState.SUPERSEDED:
            return False
        hosts = RayHosts(self._name, request, run.tasks, lambda claim: None)
        disks = await hosts.resume(Fallback.AT_ONCE)  # the start itself waits for slow hosts
        if disks is None or not disks.is_whole or not disks.link or disks.link.token != link.token:
            return False
        if archive.max_lag not in (None, link.max_lag_s):
            run.source.link = replace(link, max_lag_s=archive.max_lag)
        return True

    async def _start(self, request: StartRequest, hosts: RayHosts, run: Run) -> Started:
        archive, deadline = request.archive, boottime() + request.timeout_s
        reached = await reach_bucket(archive.url, self._offered)
        self._bucket = bucket = Retrying(reached, run.tasks, request.timeout_s)
        wanted = Request(self._name, platform.node(), new_uuid(), deadline, archive.moved)
        started = await start_run(bucket, wanted._replace(server=bucket.server), hosts, run.tasks)
        bucket.stop()
        assert hosts.source is not None
        run.writer, hosts.source.link = started.writer, hosts.link
        await hosts.source.report_once(started.writer.report)
        hosts.source.keep_reporting(started.writer.report)
        run.source = hosts.source
        run.summarize()
        self._run, self._is_rejoining = run, False
        return started

    # --- while it runs ----------------------------------------------------------------------------

    async def _watch(self) -> None:
        """Rejoin the run after a restart, publish why it lags, and act if it is superseded."""
        gauge, halted = BlockedGauge(self._name), None
        while True:
            async with self._turn:
                if self._is_rejoining:
                    await self._rejoin()
                run = self._run
                report = self._report(run) if run is not None and run.source is not None else None
                gauge.set(report.blocked_reason if report is not None else "")
                if report is not None and report.state == ArchiveState.SUPERSEDED:
                    if halted is not run and await self._halt_programs():
                        halted = run
            await asyncio.sleep(LOOK_S)

    def _report(self, run: Run) -> ArchiveReport:
        """The writer's report; before it has rejoined, only the reason."""
        if run.writer is not None:
            return run.writer.report()
        assert run.source is not None and run.source.link is not None
        state = ArchiveState.STARTING if self._is_rejoining else ArchiveState.SUPERSEDED
        return ArchiveReport(run.source.link.token, state, 0, 0.0, self._blocked_reason)

    async def _rejoin(self) -> None:
        """One attempt to go on with the run that an earlier process of this actor has begun."""
        import ray

        try:
            if self._run is None:
                actors = await find_member_actors(self._name)
                statuses = await actors.statuses() if actors is not None else {}
                if actors is not None and leader_status(statuses) is None:
                    return
                link = newest_link(statuses)
                if not (
                    actors and link and link.archiver == ray.get_runtime_context().get_actor_id()
                ):
                    self._is_rejoining = False  # only a start can tell whose these disks are
                    return
                run = Run()
                run.source = await open_source(actors.cluster_spec, run.tasks)
                run.presence, run.source.link, self._run = RunLiveness(link.token), link, run
                run.source.keep_reporting(lambda: self._report(run))
            await self._rejoin_writer(self._run)
        except Superseded as error:
            self._blocked_reason, self._is_rejoining = str(error), False
        except RayconsError as error:
            self._blocked_reason = str(error)

    async def _rejoin_writer(self, run: Run) -> None:
        assert run.source is not None and run.source.link is not None
        bucket = await reach_bucket(run.source.link.url, self._offered)
        members = Members(
            run.source, encode_settings(run.source.actors.cluster_spec.settings).decode()
        )
        run.writer = await rejoin_run(bucket, run.source.link, members, run.tasks, Sizes())
        self._is_rejoining = False
        if run.writer is None:  # the start was interrupted; the next one begins another run
            self._run = None
            await run.close()
        else:
            run.summarize()

    async def _halt_programs(self) -> bool:
        """End what would go on working for a superseded cluster. Its members stay, to say why."""
        import ray

        log.error("event=superseded cluster=%s", self._name)
        with contextlib.suppress(RayconsError, ray.exceptions.RayError):
            supervisor = await call_in_thread(actor_named, supervisor_name(self._name))
            if supervisor is not None:
                await supervisor.halt.remote()
            await call_in_thread(kill_programs, self._name)
            return True
        return False

    # --- end --------------------------------------------------------------------------------------

    async def sync(self, timeout_s: float) -> Ending:
        """Wait until all that is committed is archived."""
        deadline = boottime() + timeout_s
        while self._is_rejoining:
            if boottime() >= deadline:
                return Ending(self._blocked_reason or "no leader answers")
            await asyncio.sleep(LOOK_S / 4)
        try:
            if self._run is not None and self._run.source is not None:
                if (report := self._report(self._run)).state == ArchiveState.SUPERSEDED:
                    return Ending(report.blocked_reason, is_superseded=True)
                client, summaries = self._run.source.client, self._run.summaries
                reading = await summaries.read_last() if summaries else None
                await sync(client, max(LOOK_S, deadline - boottime()))
                if summaries is not None:
                    await summaries.write_last(reading)
        except RayconsError as error:
            return Ending(str(error))
        return Ending()

    async def snapshot(self, timeout_s: float) -> Ending:
        """Replace the archived log by a snapshot of the present state."""
        deadline, writer = boottime() + timeout_s, self._run.writer if self._run else None
        if writer is None:
            return Ending(self._blocked_reason or "no leader answers")
        writer.wants_snapshot = True
        while writer.wants_snapshot:
            if boottime() >= deadline:
                return Ending(writer.report().blocked_reason or "it is too slow")
            await asyncio.sleep(LOOK_S / 4)
        return Ending()

    async def finish(self, timeout_s: float) -> Ending:
        """Stop the members' service, and archive the rest."""
        deadline = boottime() + timeout_s
        async with self._turn:
            while self._is_rejoining and boottime() < deadline:
                await self._rejoin()
                await asyncio.sleep(LOOK_S * self._is_rejoining)
            blocked_reason = (
                (self._blocked_reason or "no leader answers") if self._is_rejoining else ""
            )
            superseded = "" if self._is_rejoining else self._blocked_reason  # if it has no writer
            run, self._run, self._is_rejoining = self._run, None, False
            if run is None:
                return Ending(blocked_reason)
            if run.writer is not None and run.source is not None:
                reading = await run.summaries.read_last() if run.summaries and timeout_s else None
                run.writer.close()
                run.source.hurry()
                await run.source.report_once(run.writer.report)
                if not await run.writer.flush(deadline):
                    blocked_reason = run.writer.report().blocked_reason or "it is too slow"
                elif run.summaries is not None:
                    await run.summaries.write_last(reading)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(run.writer.end(), max(LOOK_S, deadline - boottime()))
                superseded = run.writer.superseded
            await run.close()
            return Ending(superseded or blocked_reason, is_superseded=bool(superseded))

    async def destroy(self, url: str, token: str | None, timeout_s: float) -> bool:
        async with self._turn:
            return await destroy_archive(self._name, url, token, timeout_s, self._offered)


class BlockedGauge:
    """Publishes why the archive falls behind. The members publish by how much."""

    def __init__(self, cluster: str) -> None:
        from ray.util.metrics import Gauge

        description = "1 while the archive falls behind for this cause"
        self._gauge = Gauge("raycons_archive_trouble", description, ("cluster", "cause"))
        self._cluster = cluster
        self._cause = ""

    def set(self, blocked_reason: str) -> None:
        """Publish why the archive is blocked; "": it is not."""
        # Without numbers and names of objects, each of which would be a series of its own.
        cause = re.sub(r"\S*\d\S*", "_", blocked_reason)[:200]
        if self._cause and cause != self._cause:
            self._gauge.set(0, {"cluster": self._cluster, "cause": self._cause})
        if cause:
            self._gauge.set(1, {"cluster": self._cluster, "cause": cause})
        self._cause = cause


async def _close_former(url: str, started: Started, tasks: Tasks, offered: dict[str, str]) -> str:
    """Keep the cluster from continuing at its former address; returns a remark if that fails."""
    try:
        await mark_moved(await reach_bucket(url, offered), started.writer.claim, tasks)
    except RayconsError as error:
        return f"; do not start anything at its former address, which could not be closed: {error}"
    return ""


def _in_words(started: Started, url: str) -> str:
    match started.origin:
        case Origin.CREATED:
            return f"was created, with the archive {url}"
        case Origin.RESUMED:
            return f"resumed from its disks, with the archive {url}"
        case Origin.CONTINUED:
            moment = datetime.fromtimestamp(started.as_of).astimezone()
            return f"continued from the archive {url}, as of {moment:%Y-%m-%d %H:%M:%S %Z}"
