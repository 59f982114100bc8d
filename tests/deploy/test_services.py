"""The units for systemd: it accepts them, and they bring Ray and the cluster back on every host."""

import shlex
import shutil
import subprocess
from configparser import RawConfigParser
from pathlib import Path

import pytest
import yaml

from tests.deploy.commands import check

ROOT = Path(__file__).parents[2]
UNITS = ("ray-head", "ray-worker", "raycons")


def text_of(unit: str, head: str = "192.0.2.1") -> str:
    """A unit, with the marked places filled in."""
    text = (ROOT / "deploy/systemd" / f"{unit}.service").read_text()
    return text.replace("User=USER", "User=root").replace("HEAD_HOST", head)


def service(unit: str, head: str = "192.0.2.1") -> dict[str, str]:
    """The settings of the unit's service, by their names in lower case."""
    parser = RawConfigParser(strict=False)
    parser.read_string(text_of(unit, head))
    return dict(parser["Service"])


def command_of(unit: str, head: str = "192.0.2.1") -> list[str]:
    """The words of the command that the unit runs."""
    return shlex.split(service(unit, head)["execstart"])


@pytest.mark.parametrize("unit", UNITS)
def test_its_command_exists_and_runs_again_when_it_ends(unit: str) -> None:
    told = service(unit)
    shell, _, line = command_of(unit)
    environment, _, command = line.partition("; exec ")
    assert (shell, environment) == ("/bin/bash", ". ~/raycons/deploy/ray.env")
    check(command)
    assert told["restart"] == ("on-failure" if told.get("type") == "oneshot" else "always")


def test_ray_has_the_same_ports_as_with_its_launcher() -> None:
    launched = yaml.safe_load((ROOT / "deploy/machines.yaml").read_text())
    for role in ("head", "worker"):
        *_, start = launched[f"{role}_start_ray_commands"]
        ports = {word for word in start.split() if "port=" in word}
        assert len(ports) >= 5
        assert ports <= set(command_of(f"ray-{role}")[2].split())


@pytest.mark.usefixtures("processes")
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="there is no systemd")
def test_systemd_accepts_the_units(tmp_path: Path) -> None:
    files = [tmp_path / f"{unit}.service" for unit in UNITS]
    for unit, file in zip(UNITS, files, strict=True):
        file.write_text(text_of(unit))
    words = ("systemd-analyze", "verify", "--man=no", *map(str, files))
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
