"""What a handle takes along to another process, and what remakes the handle there."""

from __future__ import annotations

import importlib
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

from msgspec.structs import replace

from raycons.client.requests.follower_reads import Mark
from raycons.client.settings import ClientSettings
from raycons.cluster.member_actors import Charter
from raycons.steps.nesting import Runs, runs

# Pickles contain these names, and other releases read them, so they never change. The module is
# built on the handles, and is imported when the first handle is pickled.
_REMAKERS = "raycons.api.passing"
Remaker = Literal[
    "ArrivedCluster",
    "ArrivedKv",
    "arrived_cluster",
    "arrived_kv",
    "arrived_ticket",
    "arrived_async_ticket",
]


def remaker(name: Remaker) -> Callable[..., Any]:
    """What makes a handle from a passport; for `__reduce__`."""
    found: Callable[..., Any] = getattr(importlib.import_module(_REMAKERS), name)
    return found


class Passport(NamedTuple):
    """The cluster, the settings, and how far the session is.

    `charter` lacks the secret, because the pickle may end up anywhere: a process that is connected
    to Ray learns it from the members.
    """

    charter: Charter
    settings: ClientSettings
    mark: Mark
    steps: Runs = ()  # in which the sender runs

    @classmethod
    def of(cls, charter: Charter, settings: ClientSettings, mark: Mark) -> Passport:
        """The passport of a handle with these values."""
        return cls(replace(charter, secret=b""), settings, mark, runs())

    def __reduce__(self) -> tuple[Any, ...]:
        # A host whose release has no `steps` reads all other handles.
        return Passport, tuple(self) if self.steps else tuple(self)[:-1]
