"""Compares the working tree with the last release, or any release or commit with another."""

import os
import re
import runpy
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import msgspec

from tests.environment import new_home, suite_environment
from tools.regressions.comparison import Outcome, accepted_since, regressions

ROOT = Path(__file__).resolve().parents[2]
ACCEPTED = "tools/regressions/accepted.toml"


def git(*arguments: str, clone: Path = ROOT) -> bytes:
    """The output of a git command."""
    done = subprocess.run(["git", *arguments], cwd=clone, capture_output=True, check=False)
    if done.returncode:
        hint = "If this clone is shallow, run `git fetch --unshallow`."
        raise click.ClickException(f"{done.stderr.decode().strip()}\n{hint}")
    return done.stdout


def last_release(known: Sequence[str], clone: Path = ROOT) -> str:
    """The newest known release, or the commit that set the version of a later one."""
    # The changelog's first section describes this code, whether or not it has a number yet.
    version = re.findall(r"^## (.*)", (clone / "CHANGELOG.md").read_text(), re.MULTILINE)[1]
    search = ("log", "--reverse", "--format=%h", f'-S"{version}"', "--", "raycons/version.py")
    candidates = [*known, *git(*search, clone=clone).decode().split()[:1]]
    newest = git("log", "-1", "--topo-order", "--format=%h", *candidates, "--", clone=clone)
    return newest.decode().strip()


def check_out(commit: str, folder: Path) -> Path:
    """Put the files of a commit into a new folder."""
    folder.mkdir()
    subprocess.run(["tar", "-x"], input=git("archive", commit), cwd=folder, check=True)
    return folder


def measure(tree: Path, examples: Path, words: Sequence[str]) -> dict[str, Outcome]:
    """Run the programs with the package in `tree`, isolated from the user's Ray and data."""
    home = new_home()
    try:
        # Only the package comes from that tree. The programs are the same for both versions.
        (home / "raycons").symlink_to(tree / "raycons")
        # With this file, Ray doesn't query the clouds' metadata services, as old releases would.
        (home / "ray_bootstrap_config.yaml").write_text("{}")
        paths = os.pathsep.join(map(str, (home, ROOT, ROOT / "tests/forked_workers")))
        environment = suite_environment(home, os.environ) | {"PYTHONPATH": paths}
        environment["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # only loopback, on Linux too
        command = [sys.executable, "-m", "tools.regressions.programs", str(examples), "out", *words]
        if subprocess.run(command, cwd=home, env=environment, check=False).returncode:
            raise click.ClickException("the programs did not finish; see the error above")
        return msgspec.json.decode((home / "out").read_bytes(), type=dict[str, Outcome])
    finally:
        shutil.rmtree(home, ignore_errors=True)


@click.command(help=__doc__)
@click.option("--old", metavar="VERSION", help="Or a commit. By default, the last release.")
@click.option("--new", metavar="VERSION", help="Or a commit. By default, the working tree.")
@click.argument("words", nargs=-1)
def main(old: str | None, new: str | None, words: tuple[str, ...]) -> None:
    """Run the programs whose names have all the words, and fail if one has regressed."""
    scratch = Path(click.get_current_context().with_resource(TemporaryDirectory()))
    known = runpy.run_module("tests.releases")
    old = old or last_release(known["RELEASES"])
    before = check_out(known["VERSIONS"].get(old, old), scratch / "old")
    after = check_out(known["VERSIONS"].get(new, new), scratch / "new") if new else ROOT
    release = runpy.run_path(str(before / "raycons/version.py"))["__version__"]
    listed = after / ACCEPTED
    try:
        accepted = accepted_since(release, listed.read_text()) if listed.exists() else []
    except msgspec.DecodeError as error:
        raise click.ClickException(f"{ACCEPTED}: {error}") from None
    outcomes = []
    for label, tree in (f"{old} ({release})", before), (new or "the working tree", after):
        print(f"Running the programs on {label} ...", flush=True)
        outcomes.append(measure(tree, before / "examples/protocols", words))
        if not outcomes[0]:
            raise click.ClickException(f"no program has these words in its name: {' '.join(words)}")
    if found := list(regressions(outcomes[0], outcomes[1], accepted)):
        print(*found, sep="\n")
        sys.exit(f"Regressions: {len(found)}. Fix them, or list intended changes in {ACCEPTED}.")
    print(f"No regressions in {len(outcomes[0])} programs.")


if __name__ == "__main__":
    main()
