"""Refuses to mix this release with one before 0.10.0.

The greeting of a connection doesn't name a release, so both checks go through Ray. A program checks
the versions of the members and the supervisor that it finds. An old program checks nothing, so a
member's introduction, which every program needs, raises the error there.
"""

import pickle
import re
from typing import Any

from raycons.errors import ProtocolMismatch
from raycons.runtime.member.spec import MemberInfo
from raycons.version import __version__

OLDEST = 0, 10  # the oldest release that works together with this one


def check_release(cluster: str, process: str, version: str) -> None:
    """Raise ProtocolMismatch if a process of the cluster, such as "member 2", is too old."""
    if (*map(int, re.findall(r"\d+", version)),) < OLDEST:
        raise ProtocolMismatch(
            f"{process} of cluster {cluster!r} runs raycons {version}, but a rolling upgrade needs "
            f"0.10.0 or later: stop the cluster with `raycons down --name {cluster}`, install "
            f"raycons {__version__} on every host, and start it again. Its data is kept"
        )


class Introduction:
    """Arrives as a `MemberInfo`, or in an old release as an object that raises when it is used.

    Unpickling must not raise, because old releases would take the member for unreachable.
    """

    def __init__(self, cluster: str, info: MemberInfo) -> None:
        self._cluster = cluster
        self._info = info

    def __reduce__(self) -> tuple[Any, ...]:
        def arrive(pickled: bytes, cluster: str) -> Any:  # Ray sends a local function with its code
            import raycons

            version = raycons.__version__
            if (*map(int, re.findall(r"\d+", version)),) >= OLDEST:
                return pickle.loads(pickled)

            class Refusal:
                def __getattr__(self, name: str) -> Any:
                    raise (AttributeError if name.startswith("_") else ProtocolMismatch)(
                        f"this process runs raycons {version}, but cluster {cluster!r} needs "
                        f"0.10.0 or later: install raycons {__version__}, and restart the process"
                    )

            return Refusal()

        return arrive, (pickle.dumps(self._info), self._cluster)
