"""The interface to the system gives the same answers on Linux and as on a Mac."""

import contextlib
import errno
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

import raycons
from raycons.runtime.system import disks, processes
from tests.runtime.system.mac import like_macos
from tests.waiting import eventually

Start = Callable[..., subprocess.Popen[str]]

WAIT = "\nprint(flush=True); input()"


@pytest.fixture(params=["linux", "macos"])
def start(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Start]:
    """Starts Python code with the modules of `raycons.runtime.system`, and pipes to it."""
    changed = like_macos(tmp_path) if request.param == "macos" else {}
    started: list[subprocess.Popen[str]] = []

    def begin(code: str) -> subprocess.Popen[str]:
        head = "import os, select, socket, subprocess, sys; from pathlib import Path\n"
        head += (
            "from raycons.runtime.system import LINUX, disks, notices, own, processes, sockets\n"
        )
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


@pytest.mark.usefixtures("processes")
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


@pytest.mark.usefixtures("processes")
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


@pytest.mark.usefixtures("processes")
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


# Prints four pids: of a child, of an orphan, of a daemon, and of one that ignores SIGTERM.
FAMILY = """
sleep 600 & echo $!
(sleep 600 & echo $!)
(setsid sh -c 'echo $$; exec sleep 600' &)
sh -c 'trap "" TERM; echo $$; exec sleep 600' &
read end; exit 7
"""
UNDER_A_LOCK = f"""
import signal
from raycons.cli import child_process
os.setsid()
signal.signal(signal.SIGINT, signal.default_int_handler)
signals = []
with child_process.handling_signals(signals.append):
    command = child_process.start(["sh", "-c", {FAMILY!r}])
    print(child_process.wait(command, Path("lost").exists, signals), flush=True)
"""


@pytest.mark.sampled(6)
@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    ("end", "code"),
    [
        ("its own", "7"),
        ("lost", "None"),
        ("SIGTERM", "-15"),
        ("Ctrl-C", "-2"),
        ("SIGKILL", ""),
        ("SIGKILL for the group", ""),
    ],
)
def test_a_command_ends_with_all_its_processes(
    start: Start, tmp_path: Path, end: str, code: str
) -> None:
    holder = start(UNDER_A_LOCK)
    family = [psutil.Process(int(line(holder))) for _ in range(4)]
    try:
        match end:
            case "its own":
                print(file=holder.stdin, flush=True)
            case "lost":
                (tmp_path / "lost").touch()
            case "Ctrl-C" | "SIGKILL for the group":
                os.killpg(holder.pid, signal.SIGINT if end == "Ctrl-C" else signal.SIGKILL)
            case _:
                holder.send_signal(signal.Signals[end])
        assert line(holder).strip() == code  # a killed holder's pipe ends with the last process
        assert all(processes.has_ended(each.pid) for each in family)
    finally:
        for each in family:
            with contextlib.suppress(psutil.Error):
                each.kill()


@pytest.mark.usefixtures("processes")
def test_a_command_may_finish_its_output_after_its_end(start: Start) -> None:
    command = ["sh", "-c", "(sleep 0.2; echo late) &"]
    assert line(start(f"subprocess.run(processes.bound({command}))")) == "late\n"


@pytest.mark.usefixtures("processes")
def test_a_command_reads_the_terminal_and_outlives_ctrl_c(start: Start) -> None:
    program = """
import pty
from raycons.cli import child_process
script = "trap 'c=1' INT; echo ready; until [ $c ]; do sleep 0.1; done; echo caught"
script += "; read name </dev/tty; echo hi $name"
pid, terminal = pty.fork()
if not pid:
    with child_process.handling_signals(lambda number: None):
        os._exit(child_process.wait(child_process.start(["sh", "-c", script]), lambda: False))
shown = b""
for awaited, typed in (b"ready", b"\\x03"), (b"caught", b"ada\\n"), (b"hi ada", b""):
    while awaited not in shown:
        shown += os.read(terminal, 100)
    os.write(terminal, typed)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"""
    assert start(program).wait(60) == 0


@pytest.mark.usefixtures("processes")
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


@pytest.mark.usefixtures("processes")
def test_a_process_lasts_until_its_last_thread_has_released_its_files() -> None:
    # As after SIGKILL, while one thread still waits for the disk.
    code = "import ctypes, threading, time; threading.Thread(target=time.sleep, args=[600]).start()"
    code += "; ctypes.CDLL(None).pthread_exit(0)"
    with subprocess.Popen([sys.executable, "-c", code]) as process:
        try:
            eventually(lambda: psutil.Process(process.pid).status() == psutil.STATUS_ZOMBIE)
            assert processes.start_time(process.pid) is not None
        finally:
            process.kill()
        eventually(lambda: processes.start_time(process.pid) is None)


def test_a_process_keeps_its_start_time_when_the_clock_of_a_mac_is_set(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(processes, "LINUX", False)
    before = processes.start_time(os.getpid())
    # psutil adds the step of the clock to a Mac's `create_time()`.
    created = psutil.Process().create_time()
    monkeypatch.setattr(psutil.Process, "create_time", lambda _: created + 1)
    assert before is not None and processes.start_time(os.getpid()) == before


def test_a_mount_point_may_have_any_letters(tmp_path: Path) -> None:
    (tmp_path / "mounts").write_text("a / ext4 rw\nb /mnt/größe\\0401 nfs rw\n")
    assert disks.mount_of(Path("/mnt/größe 1/ml"), tmp_path) == (Path("/mnt/größe 1"), "nfs")


@pytest.mark.slow
def test_no_other_module_uses_what_a_mac_lacks_or_does_otherwise() -> None:
    special = re.compile(
        r"[\"']/proc|sys\.platform|CDLL|\bos\.(f(data)?sync|pidfd|posix_f|sched_[gs]et)"
        r"|CLOCK_BOOTTIME|SO_PEERCRED|TCP_KEEPIDLE|TCP_USER_TIMEOUT"
    )
    package = Path(raycons.__file__).parent
    using = {
        str(file.relative_to(package))
        for file in package.rglob("*.py")
        if file.parent != package / "runtime/system" and special.search(file.read_text())
    }
    # They ask for Linux first.
    assert using == {"lab/chaos/namespaces.py", "runtime/transport/liveness.py"}
