"""Unpacks Debian's Chromium, SLURM or etcd into a folder, without root; it starts nothing.

    python tools/debian.py chromium FOLDER
    python tools/debian.py slurm FOLDER
    python tools/debian.py etcd FOLDER

It fetches the packages that `apt-get install` would add to this host, from the host's own sources.
FOLDER/bin gets `chromium` and `chromedriver`. SLURM finds its parts only in /usr, so the tests
mount FOLDER/root/usr over that, in namespaces of their own.

FOLDER/bin/etcd is that of Debian 13, from the host's Debian mirror. It also runs on Debian 12,
whose own etcd is too old for the published comparisons, as is that of conda-forge.
"""

import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PACKAGES = {
    "chromium": ("chromium", "chromium-common", "chromium-driver", "fonts-dejavu-core"),
    "slurm": ("slurmctld", "slurmd", "slurm-client", "slurm-wlm-basic-plugins", "munge"),
}
PROGRAMS = {"chromium": "usr/lib/chromium/chromium", "chromedriver": "usr/bin/chromedriver"}
ETCD_RELEASE = "trixie"
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


@contextmanager
def private_apt() -> Iterator[tuple[list[str], Path]]:
    """An `apt-get` command with current lists and a cache of its own, and the folder of those."""
    with tempfile.TemporaryDirectory() as scratch:
        for folder in ("lists/partial", "archives/partial"):
            Path(scratch, folder).mkdir(parents=True)
        options = (
            f"Dir::State::Lists={scratch}/lists",
            f"Dir::Cache={scratch}",
            "Debug::NoLocking=1",
        )
        apt = ["apt-get", "-qq", *(f"-o{option}" for option in options)]
        subprocess.run([*apt, "update"], check=True)
        yield apt, Path(scratch)


def unpack(packages: tuple[str, ...], root: Path) -> None:
    """Download the packages and what this host lacks for them, and extract them into `root`."""
    with private_apt() as (apt, scratch):
        download = "install", "--download-only", "--reinstall", "--no-install-recommends", "--yes"
        subprocess.run([*apt, *download, *packages], check=True)
        root.mkdir(parents=True, exist_ok=True)
        for package in (scratch / "archives").glob("*.deb"):
            subprocess.run(["dpkg-deb", "--extract", package, root], check=True)


def unpack_etcd(folder: Path) -> None:
    """Put the etcd of `ETCD_RELEASE` into `folder`. It needs only the C library."""
    with private_apt() as (apt, scratch):
        query = [*apt, "indextargets", "--format", "$(REPO_URI)", "Label: Debian"]
        mirrors = subprocess.check_output(query, text=True).split()
        if not mirrors:
            sys.exit("This host has no Debian mirror among its sources.")
        sources = scratch / "sources.list"
        sources.write_text(f"deb [signed-by={KEYRING}] {mirrors[0]} {ETCD_RELEASE} main\n")
        apt += [f"-oDir::Etc::SourceList={sources}", "-oDir::Etc::SourceParts=-"]
        subprocess.run([*apt, "update"], check=True)
        subprocess.run([*apt, "download", f"etcd-server/{ETCD_RELEASE}"], check=True, cwd=scratch)
        [package] = scratch.glob("*.deb")
        subprocess.run(["dpkg-deb", "--extract", package, scratch / "root"], check=True)
        folder.mkdir(parents=True, exist_ok=True)
        shutil.move(scratch / "root/usr/bin/etcd", folder / "etcd")


def write_launchers(root: Path, folder: Path) -> None:
    """Write scripts that start the programs with the libraries and fonts in `root`."""
    fonts = root / "fonts.conf"
    fonts.write_text(
        f"<fontconfig><dir>{root}/usr/share/fonts</dir><dir>/usr/share/fonts</dir></fontconfig>"
    )
    libraries = [*root.glob("**/lib/*-linux-gnu"), *root.glob("usr/lib/*-linux-gnu/pulseaudio")]
    path = ":".join(map(str, [*libraries, root / "usr/lib/chromium"]))
    folder.mkdir(exist_ok=True)
    for name, program in PROGRAMS.items():
        words = "env", f"LD_LIBRARY_PATH={path}", f"FONTCONFIG_FILE={fonts}", str(root / program)
        (folder / name).write_text(f'#!/bin/sh\nexec {shlex.join(words)} "$@"\n')
        (folder / name).chmod(0o755)


def complete_usr(root: Path) -> None:
    """Give `root`/usr what it has after an installation: all libraries, and the usual names."""
    if (root / "lib").exists():
        shutil.copytree(root / "lib", root / "usr/lib", symlinks=True, dirs_exist_ok=True)
    for program in root.glob("usr/sbin/*-wlm"):
        program.with_name(program.name.removesuffix("-wlm")).symlink_to(program.name)


if __name__ == "__main__":
    if not shutil.which("apt-get"):
        sys.exit("This host has no apt-get.")
    name, target = sys.argv[1], Path(sys.argv[2]).resolve()
    try:
        if name == "etcd":
            unpack_etcd(target / "bin")
        else:
            unpack(PACKAGES[name], target / "root")
    except subprocess.CalledProcessError:
        sys.exit(f"apt-get did not fetch {name}.")
    if name == "chromium":
        write_launchers(target / "root", target / "bin")
    elif name == "slurm":
        complete_usr(target / "root")
