"""Work that a feature does in a cluster's supervisor, which only knows this interface."""

from collections.abc import Callable

from raycons.runtime.client.shell import AsyncClient
from raycons.runtime.cluster.member_actors import MemberActors
from raycons.runtime.cluster.reports import Statuses


class Service:
    """A service overrides what it needs. Like its supervisor, it stores nothing itself."""

    notes: tuple[str, ...] = ()  # for the cluster's status

    def __init__(self, cluster: str, actors: Callable[[], MemberActors | None]) -> None:
        """`actors` returns the cluster's members; None: it has none now, or is being stopped."""

    def learn(self, actors: MemberActors, statuses: Statuses) -> None:
        """A start has found a leader among these members."""

    def follow(self, client: AsyncClient) -> None:
        """The cluster serves through this client. Called at each check, unless it has no log."""

    async def halt(self) -> None:
        """End the work, because the members are about to be stopped."""
