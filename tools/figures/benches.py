"""Runs `raycons bench`, and keeps each report, so that an interrupted measurement goes on."""

import datetime
import json
import platform
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import cast

import msgspec

from raycons.lab.bench.suite.peers.etcd import ETCD
from raycons.lab.bench.suite.plan import NotInstalled
from tools.figures.cells import Report, command

ROOT = Path(__file__).parents[2]
MEASURED = ("raycons", "benchmarks")  # the folders that the figures depend on
OLDEST_ETCD = (3, 5)  # older releases would be an unfair peer


class Benches:
    """The reports of this commit's package, with this interpreter and this version of etcd."""

    def __init__(self, etcd: str = "") -> None:
        if _git("status", "--porcelain", *MEASURED):
            raise SystemExit("commit your changes first: the tables name their commit")
        commit = _git("log", "-1", "--format=%h", "--", *MEASURED)
        python = interpreter()
        self.origin = f"{datetime.datetime.now(datetime.UTC):%Y-%m-%d}, commit {commit}, {python}"
        self._folder = ROOT / "build" / "figures" / _file_name(f"{commit} {python} {etcd}")

    def __call__[T](self, kind: type[T], arguments: str, turn: int = 1) -> T:
        """See Bench."""
        file = self._folder / _file_name(f"{arguments} {turn}")
        if not file.exists():
            print(command(arguments).strip("`"), file=sys.stderr)
            words = arguments.split()
            if kind is not str:
                words = ["raycons.cli", "bench", *words, "--format", "json"]
            done = subprocess.run(
                [sys.executable, "-m", *words], stdout=subprocess.PIPE, cwd=ROOT, check=False
            )
            if done.returncode:
                sys.stderr.buffer.write(done.stdout)
                raise SystemExit("that command failed; run `make figures` again to resume")
            self._folder.mkdir(parents=True, exist_ok=True)
            file.write_bytes(done.stdout)
        if kind is str:
            return cast(T, file.read_text())
        if kind is Report:
            return cast(T, json.loads(file.read_bytes(), object_hook=lambda it: Report(**it)))
        return msgspec.json.decode(file.read_bytes(), type=kind)

    def forget(self) -> None:
        """Delete the reports, so that the next run measures anew."""
        shutil.rmtree(self._folder)


def etcd_version() -> str:
    """The version of the etcd on the PATH. Exits if it is missing, or too old to publish."""
    try:
        version = ETCD.find()
    except NotInstalled:
        version = ""
    if tuple(map(int, re.findall(r"\d+", version))) < OLDEST_ETCD:
        raise SystemExit(
            f"the tables need etcd {'.'.join(map(str, OLDEST_ETCD))} or later, but the PATH has "
            f"{version or 'none'}: on Debian, `make figures` fetches one; elsewhere, put one first "
            "on the PATH"
        )
    return version


def interpreter() -> str:
    """This Python. A build that is optimized by a profile is up to a third quicker."""
    names = ("CONFIG_ARGS", "PY_CORE_CFLAGS", "CFLAGS")
    flags = " ".join(str(sysconfig.get_config_var(name)) for name in names)
    if sys.base_prefix == "/usr":  # distributions optimize in a step that these flags do not show
        build = f"of {platform.freedesktop_os_release()['NAME'].split()[0]}"
    elif "--enable-optimizations" in flags or "-fprofile-use" in flags:
        build = "with optimizations"
    else:
        build = "without optimizations"
    return f"{platform.python_implementation()} {platform.python_version()} {build}"


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True).strip()


def _file_name(text: str) -> str:
    return re.sub(r"[^\w.]+", "-", text)
