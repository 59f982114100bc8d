"""Writes `interface.txt` with the code of the release whose programs must keep working.

python -m tests.compatibility
"""

import tempfile
from pathlib import Path

from tests import releases


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        release = releases.check_out(releases.PROMISED, Path(folder, "release"), ":!tests")
        lines = {*releases.run(release, "tests.compatibility.interface").splitlines()}
    ordered = sorted(lines, key=lambda line: (line.removeprefix("async "), line))
    Path(__file__).with_name("interface.txt").write_text("".join(f"{line}\n" for line in ordered))


if __name__ == "__main__":
    main()
