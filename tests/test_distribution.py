"""The source archive and the wheel, built as `make dist` builds them: one from the other."""

import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import tarfile
import venv
import zipfile
from importlib.metadata import Distribution, distribution
from pathlib import Path

import pytest
from packaging.requirements import Requirement

import raycons
from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.cli.test_demo_compare import short_comparison
from tests.docs.first_job import Job, blocks
from tests.docs.pages import ROOT, read
from tools import lower_bounds

FOR_AN_IMAGE = re.findall(r"^!(.*)", read(".dockerignore"), re.MULTILINE)
BESIDE = {*FOR_AN_IMAGE, "CHANGELOG.md", "MANIFEST.in"} - {"raycons"}
MADE = {"PKG-INFO", "setup.cfg", "raycons.egg-info"}  # by setuptools
TUTORIAL = "docs/job-tutorial.md"
SQUARES = """
import raycons

for square in raycons.start("prod").map("squares", lambda n: n * n, range(10)):
    print(square)
"""


def copy_sources(clone: Path) -> None:
    shutil.copytree(ROOT / "raycons", clone / "raycons", ignore=shutil.ignore_patterns("*.pyc"))
    for name in BESIDE:
        shutil.copy(ROOT / name, clone)


def build(kind: str, source: Path, folder: Path) -> Path:
    program = f"from setuptools import build_meta; build_meta.build_{kind}({str(folder)!r})"
    subprocess.run([sys.executable, "-c", program], cwd=source, check=True, timeout=TIMEOUT_S)
    [built] = folder.iterdir()
    return built


@pytest.fixture(scope="module")
def source(processes: None, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source archive, unpacked."""
    clone, unpacked = tmp_path_factory.mktemp("clone"), tmp_path_factory.mktemp("unpacked")
    copy_sources(clone)
    (clone / "tests").mkdir()
    (clone / "tests" / "test_stray.py").touch()
    archive = build("sdist", clone, tmp_path_factory.mktemp("sdist"))
    with tarfile.open(archive) as files:
        files.extractall(unpacked)
    return unpacked / f"raycons-{raycons.__version__}"


@pytest.fixture(scope="module")
def wheel(source: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    copy = shutil.copytree(source, tmp_path_factory.mktemp("building") / "source")
    return build("wheel", copy, tmp_path_factory.mktemp("wheel"))


@pytest.mark.usefixtures("processes")
def test_a_source_distribution_holds_the_package_and_how_to_install_it(source: Path) -> None:
    assert {path.name for path in source.iterdir()} == {"raycons", *BESIDE, *MADE}


def test_the_wheel_has_every_file_of_the_package(wheel: Path) -> None:
    package = {
        path.relative_to(ROOT).as_posix()
        for path in (ROOT / "raycons").rglob("*")
        if path.is_file() and "__pycache__" not in path.parts
    }
    with zipfile.ZipFile(wheel) as files:
        packed = {name for name in files.namelist() if ".dist-info/" not in name}
    assert packed == {*package, "pytest_raycons.py"}


def test_all_that_users_install_has_a_lower_bound() -> None:
    pins = [*map(lower_bounds.pinned, lower_bounds.requirements())]
    assert {"ray", "obstore", "pyarrow"} <= {pin.partition("==")[0] for pin in pins}


def required(package: Distribution, extras: set[str], found: dict[str, Distribution]) -> None:
    """Add the installed distributions that a package needs with these extras."""
    for requirement in map(Requirement, package.requires or ()):
        marker = requirement.marker
        if marker and not any(marker.evaluate({"extra": each}) for each in extras or {""}):
            continue
        if requirement.name == package.name:  # an extra that includes another
            required(package, requirement.extras, found)
        elif requirement.name not in found or requirement.extras:
            found[requirement.name] = distribution(requirement.name)
            required(found[requirement.name], requirement.extras, found)


def install(wheel: Path, environment: Path, *extras: str) -> None:
    """Into a new environment. What the wheel requires is linked from ours, to need no network."""
    venv.create(environment, symlinks=True)
    pip = [sys.executable, "-m", "pip", "--python", environment / "bin" / "python"]
    alone = ["--no-deps", "--no-index", "--no-compile"]
    subprocess.run([*pip, "install", *alone, wheel], check=True, timeout=TIMEOUT_S)
    packages = Path(sysconfig.get_path("purelib", vars={"base": environment}))
    [installed] = Distribution.discover(path=[str(packages)])
    dependencies: dict[str, Distribution] = {}
    required(installed, set(extras), dependencies)
    tops = {
        file.parts[0]: each.locate_file(file.parts[0])
        for each in dependencies.values()
        for file in each.files or ()
        if file.parts[0] not in ("..", "__pycache__")
    }
    for name, path in tops.items():
        (packages / name).symlink_to(str(path))


def test_a_map_runs_with_the_wheel_alone(wheel: Path, sandbox: Sandbox) -> None:
    environment = sandbox.root / "environment"
    install(wheel, environment)
    variables = sandbox.environment | {"PATH": os.defpath, "PYTHONPATH": ""}

    def run(program: str, *arguments: str) -> str:
        command = [environment / "bin" / program, *arguments]
        return subprocess.check_output(
            command, cwd=sandbox.root, env=variables, text=True, timeout=2 * TIMEOUT_S
        )

    assert run("python", "-c", "import raycons; print(raycons.__file__)").startswith(
        str(environment)
    )
    assert raycons.__version__ in run("raycons", "--version")
    printed = run("python", "-c", SQUARES).splitlines()
    assert [int(line) for line in printed if line.isdecimal()] == [n * n for n in range(10)]


@pytest.mark.timeout(900)
def test_the_readme_installs_what_its_program_needs(sandbox: Sandbox) -> None:
    """The line as it is written, in the clone's top folder. This needs a package index."""
    clone, environment = sandbox.root / "raycons", sandbox.root / "environment"
    copy_sources(clone)
    venv.create(environment, symlinks=True, with_pip=True)
    variables = sandbox.environment | {
        "PATH": f"{environment / 'bin'}{os.pathsep}{os.defpath}",
        "PIP_COMPILE": "false",
        "PIP_CONSTRAINT": str(ROOT / "constraints.txt"),
        "PYTHONPATH": "",
    }
    line, program = blocks("README.md", "text")[0], blocks("README.md", "python")[0]
    for command in (["sh", "-c", line], ["raycons", "--version"], ["python", "-c", program]):
        subprocess.run(command, cwd=clone, env=variables, check=True, timeout=600)
    assert (clone / "election.svg").exists()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_comparison_runs_with_the_wheel_alone(wheel: Path, sandbox: Sandbox) -> None:
    """`make demo` installs no extras."""
    environment = sandbox.root / "environment"
    install(wheel, environment)
    sandbox.environment |= {"PATH": os.defpath, "PYTHONPATH": ""}
    code, report, page = short_comparison(sandbox, python=str(environment / "bin" / "python"))
    assert (code, report.verdict) == (0, True), report
    names = [row.protocol for row in report.protocols]
    assert names == ["Raft", "MultiPaxos", "MultiPaxos with separate roles"]
    for row in report.protocols:
        assert row.linearizable and row.failover_ms and row.pause_failover_ms
        assert all(row.operations_per_second[n] and row.p50_ms[n] for n in report.clients)
    assert page.count('<li class="holds">') == 3
    assert "One election" in page and "failover after a pause" in page
    assert "the noise: throughput" in page and "did not alternate" not in page


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_job_of_the_tutorial_goes_on_after_a_kill(wheel: Path, sandbox: Sandbox) -> None:
    """With no more than what the tutorial's line installs."""
    [extras] = re.findall(r"pip install '\./raycons\[(.+)\]'", read(TUTORIAL))
    (source, _), (_, resumed, *_) = blocks(TUTORIAL, "python"), blocks(TUTORIAL, "text")
    environment = sandbox.root / "environment"
    install(wheel, environment, *extras.split(","))
    variables = sandbox.environment | {"PATH": os.defpath, "PYTHONPATH": ""}
    job = Job(source, sandbox.root, variables, str(environment / "bin" / "python"))

    job.stop_after(10, signal.SIGKILL)
    saved = set(job.texts())
    assert "4000 rows are in words/" in job.run()
    assert job.found(resumed), job.output()
    assert len(job.computed()) == 4000 - len(saved) > 0
    assert len(set(job.texts())) == 4000
