"""Records what the clients of a test do, and checks the history at the end of the test.

    def test_something(cluster factory: ClusterFactory, recordings: Recordings) -> None:
        kv = recordings.wrap(cluster factory.start().kv())
        ...                                  # from any threads and tasks

If the history is not linearizable, or the checker cannot decide, the test fails and shows it.
"""

from pathlib import Path
from typing import Any, Self

import pytest

from raycons.verify import Recorder, check, read_history
from raycons.verify.explanation import explain

CHECK_S = 60.0  # at most, for the search through one history


class Recordings:
    """The histories of one test.

    Args:
        root: where they are written.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._recorders: dict[str, Recorder] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.assert_linearizable()

    def wrap(self, kv: Any, of: str = "cluster") -> Any:
        """A handle that records; `of` names the data, which all handles to it share."""
        return self.recorder(of).wrap(kv)

    def recorder(self, of: str) -> Recorder:
        """Where the operations on this data are recorded."""
        if of not in self._recorders:
            self._recorders[of] = Recorder(self._path(of))
        return self._recorders[of]

    def assert_linearizable(self) -> None:
        """End the histories; fails the test unless every one is linearizable."""
        for recorder in self._recorders.values():
            recorder.close()
        for of in self._recorders:
            assert_linearizable([self._path(of)])

    def _path(self, of: str) -> Path:
        return self._root / f"history-{of}.jsonl"


def assert_linearizable(parts: list[Path]) -> None:
    """Fail the test unless these files, of one clock and the same data, are linearizable."""
    operations = [one for part in parts for one in read_history(part)]
    verdict = check(operations, timeout=CHECK_S)
    where = ", ".join(map(str, parts))
    if not operations:
        pytest.fail(f"nothing was recorded in {where}", pytrace=False)
    if verdict.answer != "linearizable":
        shown = explain(verdict.violation) if verdict.violation is not None else []
        pytest.fail("\n".join([f"{verdict.answer}: {where}", "", *shown]), pytrace=False)
