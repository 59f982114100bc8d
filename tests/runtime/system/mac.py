"""Runs programs as on a Mac: see `like_macos/sitecustomize.py`."""

import os
from pathlib import Path

from tests.cli.sandbox import Sandbox


def like_macos(folder: Path) -> dict[str, str]:
    """What a process's environment needs for that; it gets its files in `folder`."""
    (folder / "like-macos.log").touch()
    paths = str(Path(__file__).with_name("like_macos")), os.environ.get("PYTHONPATH")
    return {
        "PYTHONPATH": os.pathsep.join(filter(None, paths)),
        "LIKE_MACOS_LOG": str(folder / "like-macos.log"),
        "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # one host, on loopback: Ray's default there
        "RAYCONS_HOME": str(folder / "Application Support"),
        "TMPDIR": str(folder),
    }


class Mac(Sandbox):
    """A sandbox whose programs, and their Ray's workers, run as on a Mac."""

    def __init__(self) -> None:
        super().__init__()
        self.environment |= like_macos(self.root)
        (self.root / "Application Support").mkdir(mode=0o700)
        (self.root / "data").symlink_to("Application Support")  # where `close` looks

    def noted(self, what: str) -> set[str]:
        """What raycons was "refused", or each "full sync of" a file."""
        lines = (self.root / "like-macos.log").read_text().splitlines()
        return {line.removeprefix(what).strip() for line in lines if line.startswith(what)}
