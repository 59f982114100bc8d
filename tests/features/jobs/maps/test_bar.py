"""A loop over the results of a batch shows a bar while it waits, and only then."""

import asyncio
import io
import re
import sys
from types import SimpleNamespace
from typing import Any

import pytest

from raycons.features.jobs.maps import bar as batch_bar
from raycons.features.jobs.maps.bar import LogDisplay, ProgressBar, TerminalDisplay, find_display
from raycons.features.jobs.maps.core.execution import UnitResult
from raycons.features.jobs.maps.progress import Progress
from raycons.features.jobs.maps.results import Results
from raycons.features.jobs.maps.storage.records import inline_value
from raycons.runtime.serialization.pickles import dumps

HALF = Progress(5, 0, 10, per_second=2.0, left_s=2.5)


@pytest.fixture(autouse=True)
def _plain_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setenv("NO_COLOR", "1")


def on_screen(written: str) -> list[str]:
    """The lines that a terminal shows in the end."""
    wrapped = re.sub(r"\x1b\[999C (?=[^\r\n])", "\n", written)  # after the last column
    lines = re.sub(r"\x1b\[(K|999C )", "", wrapped).split("\n")
    return [line.rpartition("\r")[2] for line in lines]


class Slow:
    """A batch of two units, each of which ends when somebody has looked at the progress."""

    def __init__(self) -> None:
        self.done = self.fetches = 0
        self._looked = asyncio.Event()

    async def next(self) -> list[tuple[int, UnitResult]]:
        if self.done == 2:
            return []
        self.fetches += 1
        for _ in range(3):
            self._looked.clear()
            await self._looked.wait()
        self.done += 1
        return [(self.done, UnitResult(inline_value(dumps(self.done))))]

    async def progress(self) -> Progress:
        self._looked.set()
        return Progress(self.done, 0, 2)


def test_the_output_of_the_loop_does_not_mix_with_the_bar(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_bar, "FIRST_S", 0.0)
    monkeypatch.setattr(TerminalDisplay, "every_s", 0.001)
    stream, slow = io.StringIO(), Slow()

    async def loop(batch: Any) -> None:
        bar = ProgressBar("embed", TerminalDisplay(stream))
        async for result in Results(batch, batch, "raise", bar, batch.progress):
            print(f"result {result}", file=stream)

    asyncio.run(loop(slow))
    assert f"embed {'━' * 10:20} 1 of 2" in stream.getvalue()
    assert "\x1b[Kresult 1\n" in stream.getvalue()
    assert on_screen(stream.getvalue()) == [
        "result 1",
        "result 2",
        f"embed {'━' * 20} 2 of 2",
        "",
    ]
    assert slow.fetches == 2  # a look at the progress interrupts no fetch


def test_a_log_line_does_not_stick_to_the_bar() -> None:
    stream = io.StringIO()
    with ProgressBar("a", TerminalDisplay(stream)) as bar:
        bar.show(HALF)
        print("event=batch-waits", file=stream)
        bar.show(HALF)
        bar.end(Progress(10, 0, 10))
    assert on_screen(stream.getvalue())[1:] == ["event=batch-waits", f"a {'━' * 20} 10 of 10", ""]


def test_an_interrupted_wait_leaves_no_bar_and_no_task(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batch_bar, "FIRST_S", 0.0)
    monkeypatch.setattr(TerminalDisplay, "every_s", 1000.0)
    stream = io.StringIO()

    async def loop(batch: Any) -> None:
        results: Any = Results(
            batch, batch, "raise", ProgressBar("a", TerminalDisplay(stream)), batch.progress
        )
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(results), 0.05)
        await asyncio.sleep(0)
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(loop(Slow()))
    assert on_screen(stream.getvalue()) == [""]


def test_a_line_is_never_folded_and_commands_no_terminal() -> None:
    stream = io.StringIO()
    ProgressBar("\x1b[2J", TerminalDisplay(stream)).show(HALF._replace(trouble="no module\n" * 50))
    (line,) = on_screen(stream.getvalue())
    assert len(line) < 80
    assert line.startswith(r"\x1b[2J: 5 of 10, 2.0 per second, 0:02 left, waiting: no module\n")


def test_a_notebook_has_one_output_that_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[tuple[str, str]] = []
    handle = SimpleNamespace(
        display=lambda data, raw: calls.append(("display", data["text/html"])),
        update=lambda data, raw: calls.append(("update", data["text/plain"])),
    )
    ipython = SimpleNamespace(
        get_ipython=lambda: SimpleNamespace(kernel=None),
        display=SimpleNamespace(DisplayHandle=lambda: handle),
    )
    monkeypatch.setitem(sys.modules, "IPython", ipython)
    bar = ProgressBar("<b>", find_display())
    bar.show(HALF)
    bar.end(Progress(9, 1, 10))
    assert calls == [
        (
            "display",
            '&lt;b&gt; <progress value="0.5000"></progress> 5 of 10, 2.0 per second, 0:02 left',
        ),
        ("update", "<b>: 9 of 10, 1 failed"),
    ]


def test_a_file_gets_no_bar_and_no_line_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    stream = io.StringIO()
    monkeypatch.setattr(sys, "stderr", stream)
    assert find_display() is None
    bar = ProgressBar("a", LogDisplay(stream))
    for progress in (HALF, HALF._replace(left_s=9.0), Progress(10, 0, 10)):
        bar.show(progress)
    assert stream.getvalue() == "a: 5 of 10, 2.0 per second, 0:02 left\na: 10 of 10\n"
