"""Reads sections and tables of the documentation, and compares their lists with the code's."""

import re
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).parents[2]
AT_THE_TOP = ("README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md")
PAGES = (*AT_THE_TOP, *sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("docs/**/*.md")))
# The pages whose commands need several hosts, or a cluster that runs.
OPERATIONS = tuple(
    f"docs/guides/{name}.md" for name in ("deployment", "monitoring", "failures", "backup")
)

Row = list[str]


def read(page: str) -> str:
    return (ROOT / page).read_text(encoding="utf-8")


def prose(text: str) -> str:
    """The text in one line, so that a phrase is found wherever it was wrapped."""
    return " ".join(text.split())


def section(page: str, heading: str) -> str:
    """The text from the second-level heading up to the next one."""
    _, found, rest = read(page).partition(f"\n## {heading}\n")
    assert found, f"{page} has no section {heading!r}"
    return rest.partition("\n## ")[0]


def rows(text: str, first_column: str) -> list[Row]:
    """The rows of all tables whose first column has this heading."""
    found: list[Row] = []
    for table in re.findall(r"(?:^\|.*\n)+", text, re.MULTILINE):
        heading, _, *body = (
            [cell.strip() for cell in line[1:-1].split("|")] for line in table.splitlines()
        )
        if heading[0] == first_column:
            found += body
    return found


def quoted(text: str) -> list[str]:
    """The pieces of the text that stand in backticks."""
    return re.findall(r"`([^`]+)`", text)


def names(text: str, first_column: str) -> list[str]:
    """The first words in backticks in the first column of these tables."""
    return [name.split()[0] for row in rows(text, first_column) for name in quoted(row[0])]


def compare(place: str, documented: Iterable[str], real: Iterable[str]) -> None:
    """Fail unless the list at this place of the documentation has what the code has, no more."""
    documented, real = set(documented), set(real)
    assert real, f"nothing was found in the code to compare with {place}"
    advice = [
        f"{verb} {sorted(difference)}"
        for verb, difference in (("add", real - documented), ("remove", documented - real))
        if difference
    ]
    assert not advice, f"mend {place}: {'; '.join(advice)}"
