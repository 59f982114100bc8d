"""The name of a batch stays in its line, wherever it is printed."""

import io

from raycons.cli.batch import BatchJson, _table
from raycons.cli.output import Terminal
from raycons.features.jobs.maps.bar import LogDisplay, ProgressBar
from raycons.features.jobs.maps.progress import Progress


def test_a_newline_in_a_name_is_escaped() -> None:
    file = io.StringIO()
    waiting = BatchJson("one\ntwo", "waiting", 0, 0, 1, 0.0, None, "no GPU", "")
    Terminal(file=file, width=200).print(_table([waiting]))
    ProgressBar(waiting.name, LogDisplay(file)).show(Progress(0, 0, 1))
    assert file.getvalue().count(r"one\ntwo") == file.getvalue().count("two") == 3
