"""Prints constraints for pip that hold each dependency of pyproject.toml at its lower bound.

That includes the extras for users, but not those for development, whose names begin with "dev".
"""

import re
import tomllib
from pathlib import Path

PYPROJECT = Path(__file__).parent.parent / "pyproject.toml"
REQUIREMENT = re.compile(r"(?P<name>[\w.-]+)(\[.*\])?>=(?P<bound>[\w.]+)")


def pinned(requirement: str) -> str:
    """The constraint for the oldest release that `requirement` allows."""
    found = REQUIREMENT.match(requirement)
    if found is None:
        raise SystemExit(f"give {requirement!r} in pyproject.toml a lower bound: NAME>=VERSION")
    return f"{found['name']}=={found['bound']}"


def requirements() -> list[str]:
    """Everything that users install with raycons."""
    project = tomllib.loads(PYPROJECT.read_text())["project"]
    extras = project["optional-dependencies"]
    optional = [each for name in extras if not name.startswith("dev") for each in extras[name]]
    own = f"{project['name']}["  # one extra includes another, which is listed anyway
    return [*project["dependencies"], *(each for each in optional if not each.startswith(own))]


if __name__ == "__main__":
    print(*sorted({pinned(each) for each in requirements()}), sep="\n")
