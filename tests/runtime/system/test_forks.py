"""SIGTERM for a child that has just been forked, as `Pool.terminate` sends it."""

import signal
import subprocess
import sys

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
