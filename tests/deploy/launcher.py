"""Simulated hosts for Ray's cluster launcher: directories, with stand-ins for `ssh` and `rsync`.

Each has a home directory of its own, and a loopback address as its name. Commands that take too
long for a test (`venv`, `pip` and `ray`) are only recorded there. The rest is Ray's launcher and
our files.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
LAPTOP = "laptop"
TIMEOUT_S = 120.0

_SSH = """#!/bin/bash
# ssh OPTIONS USER@HOST COMMAND...: only with the right key, as a machine would
while [ "${1#*@}" = "$1" ]; do [ "$1" = -i ] && key=$2; shift; done
host="${1#*@}"; shift
if ! cmp -s "${key/#\\~/$HOME}" "$MACHINES/key"; then
    echo "$host refused: Permission denied (publickey)" >> "$MACHINES/refused"; exit 255
fi
[ -d "$MACHINES/$host" ] || appear "$host"
cd "$MACHINES/$host" || exit 255
[ -x enter ] && enter=./enter  # into a virtual host
exec env -i HOME="$PWD" MACHINES="$MACHINES" PATH=/usr/bin:/bin $enter bash -c "$*"
"""
_RSYNC = """#!/bin/bash
# rsync OPTIONS SOURCE USER@HOST:TARGET
from="${@: -2:1}"; to="${@: -1}"; host="${to%%:*}"; host="${host#*@}"; to="${to#*:}"
[ -d "$MACHINES/$host" ] || appear "$host"
from="${from/#\\~/$HOME}"; to="${to/#\\~/$MACHINES/$host}"; to="${to%/}"
mkdir -p "$(dirname "$to")"
if [ -d "$from" ]; then mkdir -p "$to" && cp -r "$from/." "$to/"; else cp "$from" "$to"; fi
"""
_NOTED = """#!/bin/bash
echo "$(basename "$0") $*" >> "$HOME/done"
"""
_PROFILE = """PATH="$MACHINES/there:$MACHINES/bin:$PATH"
"""
_BASHRC = """# As Ubuntu's: what follows is for a terminal.
case $- in *i*) ;; *) return;; esac
"""


class Machines:
    """A laptop with the project, and three machines that it reaches."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.variables: dict[str, str] = {}  # more of the environment of `run`
        self.project = self.home(LAPTOP) / "project"
        shutil.copytree(ROOT / "deploy", self.project / "deploy")
        for file in ("cluster.yaml", "constraints.txt"):
            shutil.copy(ROOT / file, self.project)
        self._write(self.home(LAPTOP) / ".ray" / "auth_token", "token")
        for key in (root / "key", self.home(LAPTOP) / ".ssh" / "key"):
            self._write(key, "private")
        self._write(root / "bin" / "ssh", _SSH)
        self._write(root / "bin" / "rsync", _RSYNC)
        for tool in ("python3.14", "sudo"):
            self._write(root / "there" / tool, _NOTED)
        for host in HOSTS:
            self.install(self.home(host))

    def install(self, home: Path) -> None:
        """What a machine has before `ray up`, and the tools that only note their use."""
        self._write(home / ".profile", _PROFILE)
        self._write(home / ".bashrc", _BASHRC)
        for tool in ("ray", "pip", "raycons"):
            self._write(home / "raycons-venv" / "bin" / tool, _NOTED)

    def home(self, host: str) -> Path:
        """The home directory on a machine."""
        return self.root / host

    def done(self, host: str) -> list[str]:
        """What ran there, of what is only written down."""
        file = self.home(host) / "done"
        return file.read_text().splitlines() if file.exists() else []

    def run(self, host: str, *program: str) -> subprocess.CompletedProcess[str]:
        """Run one of this Python's programs, or a script of it, as on that machine."""
        done = subprocess.run(
            [sys.executable, *program],
            cwd=self.project if host == LAPTOP else self.home(host),
            env={
                "HOME": str(self.home(host)),
                "MACHINES": str(self.root),
                "PATH": f"{self.root / 'bin'}{os.pathsep}/usr/bin:/bin",
                "RAY_TMPDIR": str(self.home(host) / "tmp"),
                "RAY_USAGE_STATS_ENABLED": "0",
                "AWS_EC2_METADATA_DISABLED": "true",
                "PYTHONPATH": os.pathsep.join(sys.path),
                **self.variables,
            },
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stdout
        return done

    def ray(self, *arguments: str) -> str:
        """`ray ARGUMENTS` on the laptop, in the project."""
        return self.run(LAPTOP, "-m", "ray.scripts.scripts", *arguments).stdout

    @staticmethod
    def _write(file: Path, text: str) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o700)
