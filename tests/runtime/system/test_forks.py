"""SIGTERM for a child that has just been forked, as `Pool.terminate` sends it."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = """
import os, signal
os.register_at_fork(after_in_child=lambda: os.kill(os.getpid(), signal.SIGTERM))
from raycons.runtime.exit_hooks import exit_on_sigterm
from raycons.features.queues.sigterm import SigtermStop

def of_ray(number, frame):
    raise SystemExit(1)

of_ray.__module__, handled = "ray._private.worker", []
signal.signal(signal.SIGTERM, {handler})
if {works}:
    SigtermStop(lambda: None).listen()
before = signal.getsignal(signal.SIGTERM)
if not (pid := os.fork()):
    os._exit(len(handled))
assert signal.getsignal(signal.SIGTERM) is before
assert not signal.pthread_sigmask(signal.SIG_BLOCK, ())
print(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"""


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    ("handler", "works", "code"),
    [
        ("exit_on_sigterm", False, -signal.SIGTERM),
        ("of_ray", False, -signal.SIGTERM),
        ("exit_on_sigterm", True, -signal.SIGTERM),
        ("lambda *_: handled.append(1)", True, 1),
    ],
)
def test_a_new_child_ends_or_calls_the_handler_of_the_program(
    handler: str, works: bool, code: int
) -> None:
    program = PROGRAM.format(handler=handler, works=works)
    assert int(subprocess.check_output([sys.executable, "-c", program], timeout=60)) == code


EXITS = """
import multiprocessing, ray
from raycons.runtime.exit_hooks import before_ray_ends

def child(method):
    before_ray_ends(lambda: print(method, flush=True))

if __name__ == "__main__":
    for method in multiprocessing.get_all_start_methods():
        process = multiprocessing.get_context(method).Process(target=child, args=[method])
        process.start()
        process.join()
"""


@pytest.mark.usefixtures("processes")
def test_a_child_of_multiprocessing_does_its_work_at_exit_once(tmp_path: Path) -> None:
    (tmp_path / "main.py").write_text(EXITS)
    printed = subprocess.check_output([sys.executable, tmp_path / "main.py"], text=True)
    assert sorted(printed.split()) == ["fork", "forkserver", "spawn"]
