"""What an `AsyncCluster` reports: its status, and the statistics of queues and rate limits."""

import asyncio

from raycons.arguments import check_seconds
from raycons.errors import Unavailable
from raycons.features.api.base import AsyncHandleBase
from raycons.features.api.members import find_supervisor
from raycons.features.etcd.hosting.gateway_config import gateway_urls
from raycons.features.queues.stats import QueuePage, Which, queue_page
from raycons.features.rate_limits.stats import LimitPage, limit_page
from raycons.runtime.client.notebooks import display_later
from raycons.runtime.cluster.connection import find_live_members, has_supervisor
from raycons.runtime.cluster.deadline import with_deadline
from raycons.runtime.cluster.lost_quorum import lost_quorum_note
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.cluster.member_statuses import collect_statuses, has_answered
from raycons.runtime.cluster.naming import running_members
from raycons.runtime.cluster.ray_connection.addresses import is_head_down
from raycons.runtime.cluster.ray_connection.heads import HEAD_S, joined_head
from raycons.runtime.cluster.status import (
    NO_MEMBER,
    ClusterStatus,
    head_down_note,
    newest_configuration,
    summarize,
)
from raycons.runtime.member.ray_support.lookup import call_in_thread
from raycons.runtime.transport.contract import PeerId
from raycons.util.formatting import DISPLAY_S

# The limits of `status`, which shows what is known within two seconds, even if a host is silent.
# They grow with the election timeout, which spans several round trips between distant hosts.
MEMBERS_S = 1.2  # for the first answer of a member
NOTES_S = 0.8  # for the supervisor
SHARE = 0.3  # of the caller's timeout for each of these, if that is less

_NO_SUPERVISOR = (
    "the supervisor is not responding; lost replicas are not replaced until it recovers"
)


class AsyncMonitoring(AsyncHandleBase):
    """The methods of a cluster that report its state."""

    _actors: MemberActors
    _known = NO_MEMBER  # the newest configuration of any status

    async def status(self, *, timeout: float = 10.0) -> ClusterStatus:
        """Return the current state of every replica and of the whole cluster.

        Members that do not respond within a few seconds are reported as unreachable.

        Raises Closed after `stop`, and ClusterLost if the cluster is permanently gone. Raises
        Unavailable if it was stopped elsewhere, if no member can be found, or after `timeout`
        seconds.
        """
        self._check_usable("status")
        timeout = check_seconds("timeout", timeout)
        silent = f"cluster {self.name!r} did not report its status; Ray's head may be down: retry"
        async with with_deadline(timeout, silent):
            far_s = self.cluster_spec.settings.raft.election_timeout_s
            head_s, members_s, notes_s = (
                min(seconds, SHARE * timeout)
                for seconds in (
                    max(HEAD_S, far_s),
                    max(MEMBERS_S, 2 * far_s),
                    max(NOTES_S, 2 * far_s),
                )
            )
            self._actors.forget_old_ray()
            had_actors = bool(self._actors.ids)
            named, ray_error = await self._members_in_ray(head_s)
            answers, notes = await asyncio.gather(
                collect_statuses(self.client, self._actors, named, members_s, far_s),
                self._supervisor_notes(ray_error, notes_s),
            )
            if not any(map(has_answered, answers.values())) and not self._actors.ids:
                # A supervisor restores members that have just ended.
                if ray_error or not had_actors or not await has_supervisor(self.name):
                    await find_live_members(self.cluster_spec)  # raises the reason
            self._known = newest_configuration(answers) or self._known
        if lost := lost_quorum_note(self.cluster_spec, answers):
            notes = (lost, *notes)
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
                supervisor = await find_supervisor(self.name)
                notes: tuple[str, ...] = await supervisor.notes.remote()
        except Unavailable, TimeoutError, ray.exceptions.RayError:
            return (_NO_SUPERVISOR,)
        return notes

    async def queue_stats(
        self,
        start: str = "",
        limit: int = 100,
        *,
        only: Which = "all",
        timeout: float | None = None,
    ) -> QueuePage:
        """Return statistics for up to 200 queues, starting at the name `start`, and overall totals.

        `only` filters the queues: "failed" selects those with failed items, "idle" those with free
        items but no taken ones, and "retrying" those with `retries`. Unlike `queues`, this does not
        scan every queue.
        """
        self.check_open()
        return await queue_page(self.client, start, limit, only, timeout)

    async def limit_stats(
        self, start: str = "", limit: int = 100, *, timeout: float | None = None
    ) -> LimitPage:
        """Return statistics for up to 200 active rate limits, starting at the name `start`."""
        self.check_open()
        return await limit_page(self.client, start, limit, timeout)

    def _ipython_display_(self) -> None:
        display_later(self, self._html_table)

    async def _html_table(self) -> str:
        status = await self.status(timeout=DISPLAY_S)
        return status._repr_html_()
