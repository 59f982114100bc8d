"""Describes the host and the software of a measurement, which comparisons of figures need.

The host is the one that runs this process. `survey` describes those of members and clients.
"""

import os
import platform
import statistics
import subprocess
import time
from hashlib import sha256
from importlib.metadata import PackageNotFoundError, distribution, version
from pathlib import Path

import msgspec

import raycons
from raycons.lab.bench.harness.scratch import file_system, scratch_directory, store_root
from raycons.lab.bench.suite.records import Environment, Hardware
from raycons.runtime.system import disks, own

BLOCK_BYTES = 4096
SYNCS = 100
GIT_TIMEOUT_S = 10.0
PACKAGE = Path(raycons.__file__).parent
REVISION = "RAYCONS_REVISION"  # the environment variable with the commit of a copy, as in a Ray job


def describe_environment(machines: int = 1) -> Environment:
    """Describe this host, one of `machines`; takes as long as a hundred syncs of its disk."""
    return Environment(
        **msgspec.structs.asdict(describe_hardware()),
        host=platform.node(),
        cores=own.cores(),
        kernel=f"{platform.system()} {platform.release()}",
        python=platform.python_version(),
        ray=version("ray"),
        raycons=raycons.__version__,
        revision=revision(PACKAGE),
        load_average=round(os.getloadavg()[0], 2),
        machines=machines,
    )


def describe_hardware() -> Hardware:
    """Describe this host's processor, memory and disk."""
    place = store_root()
    with scratch_directory("sync") as directory:
        sync_ms = measure_sync_ms(directory / "blocks")
    return Hardware(
        processor=own.processor(),
        memory_bytes=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        disk=f"{file_system(place.resolve()) or 'unknown'}, {place}",
        sync_ms=sync_ms,
    )


def measure_sync_ms(file: Path, syncs: int = SYNCS) -> float:
    """Measure the median time to append a block of 4 KiB to `file` and sync it."""
    block = os.urandom(BLOCK_BYTES)  # some disks compress repeated data
    samples = []
    with file.open("ab", buffering=0) as stream:
        for _ in range(syncs):
            begin = time.perf_counter()
            stream.write(block)
            disks.sync(stream.fileno())
            samples.append(time.perf_counter() - begin)
    return round(statistics.median(samples) * 1e3, 4)


def revision(package: Path) -> str:
    """The commit of `package`, if its version does not identify the code.

    It comes from the package's git checkout, with "-dirty-" and a hash of the changes if there are
    any. It is "" for an installed package, even inside of another project's checkout. A copy gets
    it from the variable `REVISION`; without that, it is "unknown".
    """
    if _git(package, "ls-files", "__init__.py") == "":
        return "" if _is_installed(package) else os.environ.get(REVISION, "unknown")
    commit, changes = _git(package, "rev-parse", "HEAD"), _git(package, "diff", "HEAD", "--", ".")
    return f"{commit}-dirty-{sha256(changes.encode()).hexdigest()[:12]}" if changes else commit


def _is_installed(package: Path) -> bool:
    try:
        return Path(str(distribution("raycons").locate_file("raycons"))) == package
    except PackageNotFoundError:
        return False


def _git(directory: Path, *arguments: str) -> str:
    """The output of git; "" if git fails or is not installed."""
    try:
        done = subprocess.run(
            ["git", "-C", str(directory), *arguments],
            capture_output=True,
            text=True,
            errors="replace",
            timeout=GIT_TIMEOUT_S,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""
