"""What a start with an archive shows."""

import io
import sys

import pytest

from raycons.features.archive.progress import ProgressDisplay
from raycons.features.archive.running.messages import Progress


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_wait_is_named_once_and_a_bar_appears_only_at_a_terminal(
    monkeypatch: pytest.MonkeyPatch, is_terminal: bool
) -> None:
    class Screen(io.StringIO):
        def isatty(self) -> bool:
            return is_terminal

    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys, "stderr", screen := Screen())
    with ProgressDisplay("ml") as display:
        for progress in (Progress(), Progress("waits"), Progress("waits")):
            display.show(progress)
        for done_bytes in (1_000_000, 2_000_000):
            display.show(Progress("reads the archive", done_bytes, 4_000_000))
    waited, _, rest = screen.getvalue().partition("\n")
    assert waited == "raycons: cluster 'ml' waits"
    assert ("ml reads the archive" in rest and "2.0/4.0 MB" in rest) if is_terminal else not rest
