"""Takes a disk from a process that still runs."""

import tempfile
from pathlib import Path


def lose_store(store: Path) -> None:
    """Remove a store in one step: `shutil.rmtree` fails if its member adds a file meanwhile."""
    with tempfile.TemporaryDirectory(dir=store.parents[1], ignore_cleanup_errors=True) as aside:
        store.rename(Path(aside) / store.name)
