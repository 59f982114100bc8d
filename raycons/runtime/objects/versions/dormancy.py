"""An object whose code a member cannot run, because it has another Python or another package.

Old and new code must never apply the same call. So the object can move only from a snapshot with no
call after it, which `stop` leaves behind.
"""

from typing import NamedTuple

from raycons.errors import PythonMismatch
from raycons.runtime.objects.code.member_code import check_members_can_load
from raycons.runtime.objects.code.packages import PackageMismatch
from raycons.runtime.objects.images import Image
from raycons.runtime.serialization.bytecode import python_of

# The last release for each Python that this one does not run on.
LAST_RELEASES = dict.fromkeys(("3.11", "3.12", "3.13"), "raycons 0.10.0")


class Dormant(NamedTuple):
    """The last snapshot of such an object."""

    image: Image
    mismatch: Exception


def mismatch_of(bundle: bytes) -> Exception | None:
    """Why this process cannot run a bundle's code; None if it can."""
    try:
        check_members_can_load(bundle)
    except (PythonMismatch, PackageMismatch) as error:
        return error
    return None


def cannot_replay(mismatch: Exception, bundle: bytes) -> Exception:
    """The error of a member that would need the old code, which is in `bundle`."""
    python = python_of(bundle)
    release = LAST_RELEASES.get(python, "this version of raycons")
    return type(mismatch)(
        f"{mismatch}, and no snapshot that other code can load has the last calls. Nothing was "
        f"changed: start or restore the cluster as it ran before, with Python {python} and "
        f"{release}, and stop it with raycons.stop or `raycons down` while nobody calls the "
        "object. Then try again with the disks that it has left, because an archive has only the "
        "calls"
    )
