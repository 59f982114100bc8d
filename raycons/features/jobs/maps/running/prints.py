"""Shows what the units of a batch print, also if they run in the Ray job of another program."""

import sys

from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.ray_internals.patches import show_other_jobs
from raycons.util.formatting import printable

_prefixes: set[str] = set()  # of the names of workers


def show_prints(spec: BatchSpec) -> None:
    """Show the output of this batch's workers from now on, as far as Ray shows any here."""
    _prefixes.add(printable(f"{spec.name}: "))  # see `worker_name`
    if "ray" in sys.modules:
        show_other_jobs(lambda name: name.startswith((*_prefixes,)))
