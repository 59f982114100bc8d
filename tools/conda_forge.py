"""Installs programs from conda-forge: `python tools/conda_forge.py FOLDER PACKAGE...`.

The Makefile gets the servers for the tests in this way, without root and without conda.
"""

import asyncio
import os
import sys
from pathlib import Path

import rattler


async def install(folder: Path, packages: list[str]) -> None:
    """Install `packages` and what they need on this host. The programs are in `folder`/bin."""
    host = rattler.VirtualPackage.detect()
    records = await rattler.solve(["conda-forge"], packages, virtual_packages=host)
    await rattler.install(records, folder, show_progress=sys.stderr.isatty())


if __name__ == "__main__":
    folder, *packages = sys.argv[1:]
    print(f"Installing {', '.join(packages)} from conda-forge into {folder} ...", flush=True)
    try:
        # The path is written into the programs, which run in other folders.
        asyncio.run(install(Path(folder).resolve(), packages))
    except Exception as error:  # noqa: BLE001  rattler's errors have no common base
        sys.exit(f"cannot install {', '.join(packages)} from conda-forge: {error}")
    # rattler's threads may still call into Python, and would crash an interpreter that shuts down.
    os._exit(0)
