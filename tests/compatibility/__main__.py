"""Writes `interface.txt` and `c3eabea.pickle` anew, each by the code of the releases.

python -m tests.compatibility
"""

import tempfile
from pathlib import Path

from tests import releases

HERE = Path(__file__).parent
COMMITS = ("602de6ab", *releases.RELEASES)


def main() -> None:
    lines: set[str] = set()
    with tempfile.TemporaryDirectory() as folder:
        for commit in COMMITS:
            release = releases.check_out(commit, Path(folder, commit), ":!tests")
            lines.update(releases.run(release, "tests.compatibility.interface").splitlines())
        pickles = str(HERE / "c3eabea.pickle")
        releases.run(Path(folder, "c3eabead"), "tests.compatibility.make_pickles", pickles)
    ordered = sorted(lines, key=lambda line: (line.removeprefix("async "), line))
    (HERE / "interface.txt").write_text("".join(f"{line}\n" for line in ordered))


if __name__ == "__main__":
    main()
