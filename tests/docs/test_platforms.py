"""Installing raycons keeps the packages that the manual lists for Colab."""

import re

from packaging.requirements import Requirement

from tools.lower_bounds import requirements

from .pages import prose, section


def test_the_dependencies_accept_colabs_versions() -> None:
    text = prose(section("docs/reference/limits.md", "Colab"))
    versions = dict(re.findall(r"(\w+) (\d+\.\d+\.\d+)", text))
    shared = [each for each in map(Requirement, requirements()) if each.name in versions]
    assert shared
    assert not [each for each in shared if versions[each.name] not in each.specifier]
