"""The load of a member's event loop."""

import time
from pathlib import Path

import pytest

from raycons.runtime.member.load import INTERVAL_S, LoadMeter
from raycons.runtime.system.own import runnable_s


def test_the_load_covers_the_time_since_the_last_measurement() -> None:
    meter = LoadMeter(10.0, iter([5.0, 5.75, 6.75, 9.0, 2.0]).__next__)
    assert [meter.measure(now) for now in (11.0, 21.0, 22.0, 23.0)] == [0.75, 0.1, 1.0, 0.0]
    assert meter.due_at == 23.0 + INTERVAL_S


@pytest.mark.parametrize(("text", "total_s"), [("7 2000000000 3\n", 3.0), ("", 1.0), (None, 1.0)])
def test_waiting_for_a_core_counts_if_the_kernel_reports_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str | None, total_s: float
) -> None:
    monkeypatch.setattr(time, "thread_time", lambda: 1.0)
    if text is not None:
        (tmp_path / "schedstat").write_text(text)
    assert runnable_s(str(tmp_path / "schedstat")) == total_s
