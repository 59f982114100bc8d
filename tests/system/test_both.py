"""The interface to the system gives the same answers on Linux and as on a Mac."""

from __future__ import annotations

import errno
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import raycons
from raycons.system import disks, processes
from tests.system.mac import like_macos
from tests.waiting import eventually

Start = Callable[..., subprocess.Popen[str]]

WAIT = "\nprint(flush=True); input()"


@pytest.fixture(params=["linux", "macos"])
def start(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Start]:
    """Starts Python code with the modules of `raycons.system`, and pipes to it."""
    changed = like_macos(tmp_path) if request.param == "macos" else {}
    started: list[subprocess.Popen[str]] = []

    def begin(code: str) -> subprocess.Popen[str]:
        head = "import os, select, socket, subprocess, sys; from pathlib import Path\n"
        head += "from raycons.system import LINUX, disks, notices, own, processes, sockets\n"
        head += f"assert LINUX == {not changed}\n"
        process = subprocess.Popen(
            [sys.executable, "-c", head + code],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=tmp_path,
            env=os.environ | changed,
            text=True,
        )
        started.append(process)
        return process

    yield begin
    for process in started:
        process.kill()
        process.communicate()
    assert not changed or "refused" not in Path(changed["LIKE_MACOS_LOG"]).read_text()


def line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline()


def test_another_process_is_seen_until_it_ends_even_if_it_is_not_reaped(start: Start) -> None:
    program = """
Path("other").mkdir(); Path("other/lock").touch()
with open("lock", "w") as lock:
    child = subprocess.Popen(["sleep", "60"], stdout=lock, start_new_session=True)
pid, watched = child.pid, processes.watch(child.pid)
while not processes.arguments(pid): pass  # it is still loading its program
assert (processes.name(pid), processes.arguments(pid)) == ("sleep", ["sleep", "60"])
assert processes.ancestors(pid)[:2] == [os.getpid(), os.getppid()]
assert processes.descendants(os.getpid()) == processes.session(pid) == [pid]
assert processes.start_time(pid) >= processes.start_time(os.getpid())
assert processes.is_ours(pid) and not processes.has_ended(pid)
assert processes.has_open(pid, Path("lock")) and not processes.has_open(pid, Path("other/lock"))
assert not select.select([watched], [], [], 0.15)[0]
child.kill()
assert select.select([watched], [], [], 30)[0]
assert processes.start_time(pid) is None and processes.has_ended(pid)
assert not processes.session(pid) and not processes.arguments(pid)
child.wait()
assert not (processes.name(pid) or processes.ancestors(pid) or processes.is_ours(pid))
"""
    assert start(program).wait(60) == 0


def test_files_sockets_and_limits(start: Start) -> None:
    program = """
import resource
file = os.open("file", os.O_WRONLY | os.O_CREAT)
disks.reserve(file, 3_000_001); disks.sync_data(file); disks.sync(os.open(".", os.O_RDONLY))
assert os.fstat(file).st_size == 3_000_001 <= os.fstat(file).st_blocks * 512
assert disks.mount_of(Path("/proc/not/there")) == (Path("/proc"), "proc")
assert sockets.peer_process(socket.socketpair()[0]) == os.getpid()
most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
resource.setrlimit(resource.RLIMIT_NOFILE, (256, most))
own.allow_open_files(65_536)
assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] >= min(most, 10_240)
assert own.resident_bytes() > 1e6 and own.cores() and own.processor() and own.reset_peak()
"""
    assert start(program).wait(60) == 0


def test_a_notice_lasts_as_long_as_its_process(start: Start, tmp_path: Path) -> None:
    secret = os.urandom(8).hex().encode()
    poster, read = (
        start(f"notices.post({secret!r})" + WAIT),
        f"print({secret!r} in notices.posted())",
    )
    assert line(poster) == "\n"
    assert line(start(read)) == "True\n"
    assert all(file.stat().st_mode & 0o077 == 0 for file in tmp_path.glob("raycons-notice-*"))
    poster.kill()
    poster.wait()
    assert line(start(read)) == "False\n"
    assert not [*tmp_path.glob("raycons-notice-*")]


def test_a_bound_command_is_killed_with_the_process_that_started_it(start: Start) -> None:
    command = ["sh", "-c", "echo $$; exec sleep 60"]
    parent = start(f"subprocess.run(processes.bound({command}))")
    pid = int(line(parent))
    assert not processes.descendants(pid)
    parent.kill()
    eventually(lambda: processes.has_ended(pid), within_s=30, what="the command ends")


def test_a_bound_command_keeps_its_exit_code(start: Start) -> None:
    parent = start("sys.exit(subprocess.call(processes.bound(['sh', '-c', 'exit 7'])))")
    assert parent.wait(60) == 7


def test_a_destructor_that_hangs_does_not_keep_a_process(start: Start) -> None:
    program = "import ctypes; libc = ctypes.CDLL(None); libc['__cxa_atexit'](libc.pause, 0, 0)\n"
    assert start(program + "own.DESTRUCTORS_S = 1; own.skip_destructors(); sys.exit(7)").wait(30)


@pytest.mark.parametrize(("number", "synced"), [(errno.ENOTSUP, True), (errno.EIO, False)])
def test_a_plain_sync_stands_in_only_where_the_full_one_is_not_offered(
    number: int, synced: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*arguments: int) -> None:
        raise OSError(number, os.strerror(number))

    plain: list[int] = []
    monkeypatch.setattr(disks, "LINUX", False)
    monkeypatch.setattr(disks.fcntl, "fcntl", fail)
    monkeypatch.setattr(os, "fsync", plain.append)
    if synced:
        disks.sync_data(99)
    else:
        with pytest.raises(OSError, match="Input/output"):
            disks.sync_data(99)
    assert plain == [99] * synced


def test_a_mount_point_may_have_any_letters(tmp_path: Path) -> None:
    (tmp_path / "mounts").write_text("a / ext4 rw\nb /mnt/größe\\0401 nfs rw\n")
    assert disks.mount_of(Path("/mnt/größe 1/ml"), tmp_path) == (Path("/mnt/größe 1"), "nfs")


def test_no_other_module_uses_what_a_mac_lacks_or_does_otherwise() -> None:
    special = re.compile(
        r"[\"']/proc|sys\.platform|CDLL|\bos\.(f(data)?sync|pidfd|posix_f|sched_[gs]et)"
        r"|CLOCK_BOOTTIME|SO_PEERCRED|TCP_KEEPIDLE|TCP_USER_TIMEOUT"
    )
    package = Path(raycons.__file__).parent
    using = {
        str(file.relative_to(package))
        for file in package.rglob("*.py")
        if file.parent != package / "system" and special.search(file.read_text())
    }
    assert using == {"lab/chaos/namespaces.py", "transport/liveness.py"}  # they ask for Linux first
