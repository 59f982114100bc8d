"""A reader's way through docs/job-tutorial.md: its programs and commands, and the kills between."""

import re
import shlex
import signal
import subprocess
import sys

import pytest

from tests.cli.sandbox import TIMEOUT_S, Sandbox
from tests.dashboard.served import Served
from tests.waiting import eventually

from .first_job import NO_LIMIT, Job, blocks, is_shown
from .pages import prose, read

PAGE = "docs/job-tutorial.md"


def type_in(sandbox: Sandbox, block: str) -> None:
    line, *shown = block.removeprefix("$ raycons ").splitlines()
    done = sandbox.run(*shlex.split(line))
    assert done.returncode == 0, (line, done.stderr.decode())
    assert is_shown("\n".join(shown), (done.stdout + done.stderr).decode())


def test_an_output_is_shown_only_with_all_its_lines_in_order() -> None:
    assert is_shown("a ... c\nd\n", "a b c\nx\nd")
    assert not is_shown("a ... c\nd\n", "d\na b c")


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_tutorial_goes_as_it_says(sandbox: Sandbox) -> None:
    source, add = blocks(PAGE, "python")
    destroy, up, watch, down = blocks(PAGE, "console")
    _, resumed, finished, failed, refused, mended, dashboard = blocks(PAGE, "text")
    mend, keep, redo = re.findall(r"replace `(.*?)` with `(.*?)`", prose(read(PAGE)))
    job = Job(source, sandbox.root, sandbox.environment)

    job.stop_after(10, signal.SIGINT)
    saved = set(job.texts())
    job.stop_after(25, signal.SIGINT)
    assert job.found(resumed), job.output()
    assert not saved & job.computed()

    saved = set(job.texts())
    type_in(sandbox, destroy)
    assert is_shown(finished, job.run())
    assert len(job.computed()) == 4000 - len(saved)
    assert len(set(job.texts())) == 4000

    subprocess.run([sys.executable, "-c", add], cwd=sandbox.root, check=True, timeout=TIMEOUT_S)
    assert is_shown(failed, job.run(code=1)), job.output()
    assert job.computed() == {"a cat", None, "two dogs"}
    assert len(job.texts()) == 4002
    assert list(sandbox.root.glob("words/_failed/*"))

    job.edit(*mend)
    assert is_shown(refused, job.run(code=1)), job.output()
    job.edit(*keep)
    assert is_shown(mended, job.run()), job.output()
    assert job.computed() == {None}

    type_in(sandbox, up)
    with Served(*shlex.split(dashboard)[1:], environment=sandbox.environment) as served:
        job.edit(*redo)
        with job.running(limit=0) as process:
            eventually(job.computed, within_s=TIMEOUT_S, what="the first call")
            assert [each["name"] for each in served.data("batches.json")["batches"]] == ["count"]
            process.send_signal(signal.SIGINT)
            process.wait(TIMEOUT_S)
        job.limit(NO_LIMIT)
        type_in(sandbox, watch)
    assert len(job.computed()) >= 4002
    type_in(sandbox, down)
    assert len(job.texts()) == len(set(job.texts())) == 4003
