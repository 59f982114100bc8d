"""A program that runs a command, and ends only after all processes of that command have ended.

    python reaper.py PLATFORM PARENT COMMAND...

| event | what the reaper does |
|---|---|
| the command ends | what it leaves gets `GRACE_S` to end by itself, then as with `END` |
| the command succeeds | the same, but its daemons, which have begun a session, go on |
| the signal `ASK` | sends SIGTERM to the command, which takes as long as it likes |
| the signal `END` | sends SIGTERM to all processes, and SIGKILL after `GRACE_S` |
| the parent ends, however | sends SIGKILL to all processes |

Its exit status is that of the command. A process group would not do: shells, `timeout` and daemons
leave theirs, and a second group would have to take the terminal from the rest of a pipeline. So the
command stays in the parent's group, and reads the terminal and gets Ctrl-C as if it were its child.

It starts once for each item of a queue, so it imports nothing of raycons.
"""

from __future__ import annotations

import os
import resource
import signal
import sys
import time

TYPE_CHECKING = False  # `typing` is slow to import
if TYPE_CHECKING:
    from psutil import Process

ASK, END = signal.SIGUSR1, signal.SIGUSR2  # the parent starts the reaper with both blocked
GRACE_S = 2.0

_POLL_S = 0.05
_SCAN_S = 0.5
_NEVER = float("inf")
_FOR_PARENT = (signal.SIGINT, signal.SIGTERM)  # `kill $PPID` in a command means raycons
_AWAITED = {ASK, END, signal.SIGCHLD, signal.SIGHUP, *_FOR_PARENT}
_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36


class _LinuxTree:
    """Linux hands each orphan of the command to the reaper, so all remain its descendants."""

    def __init__(self) -> None:
        import ctypes

        self._prctl = ctypes.CDLL(None).prctl
        self._prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self._prctl(_PR_SET_PDEATHSIG, signal.SIGHUP, 0, 0, 0)

    def enter(self) -> None:
        """Runs in the process of the command."""
        self._prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)

    def members(self) -> list[int]:
        """The processes of the command, parents first."""
        try:
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return []
        children: dict[int, list[int]] = {}
        for name in filter(str.isdigit, os.listdir("/proc")):
            try:
                with open(f"/proc/{name}/stat", "rb") as file:
                    parent = int(file.read().rpartition(b")")[2].split()[1])
            except OSError, IndexError:  # it has ended
                continue
            children.setdefault(parent, []).append(int(name))
        found = children.pop(os.getpid(), [])
        for pid in found:
            found += children.pop(pid, [])
        return found

    def next_signal(self, timeout_s: float) -> int | None:
        """Wait for a signal; None: there is none to act on."""
        got = signal.sigtimedwait(_AWAITED, min(timeout_s, 60))
        # systemd signals each process of a service, and the parent must not count that twice.
        if got is None or (got.si_signo in _FOR_PARENT and got.si_pid not in self.members()):
            return None
        return got.si_signo


class _PolledTree:
    """On macOS orphans go to launchd. Earlier scans or their environment identify them."""

    def __init__(self) -> None:
        import psutil

        self._psutil = psutil
        self._mark = f"RAYCONS_REAPER_{os.urandom(8).hex()}"  # a name, since commands may nest
        self._known: list[Process] = []
        self._scan_at = time.monotonic() + _SCAN_S

    def enter(self) -> None:
        """Runs in the process of the command."""
        os.environ[self._mark] = "1"

    def members(self) -> list[int]:
        """The processes of the command."""
        everybody = self._psutil.process_iter(["environ"])
        self._known += [each for each in everybody if self._mark in (each.info["environ"] or ())]
        self._scan()
        return [each.pid for each in self._known]

    def next_signal(self, timeout_s: float) -> int | None:
        """Wait a moment for a signal; None: there is none."""
        if time.monotonic() >= self._scan_at:
            self._scan()
        if not signal.sigpending() & _AWAITED:
            time.sleep(min(timeout_s, _POLL_S))
        return signal.sigwait(_AWAITED) if signal.sigpending() & _AWAITED else None

    def _scan(self) -> None:
        psutil, itself = self._psutil, self._psutil.Process()
        found: dict[Process, None] = {}  # equal only if they also started at the same time
        for root in (itself, *self._known):
            try:
                if root not in found and root.is_running():
                    found |= dict.fromkeys([root, *root.children(recursive=True)])
            except psutil.Error:  # it has ended
                continue
        self._known = [each for each in found if each != itself and self._lives(each)]
        self._scan_at = time.monotonic() + _SCAN_S

    def _lives(self, process: Process) -> bool:
        try:
            return bool(process.status() != self._psutil.STATUS_ZOMBIE)
        except self._psutil.Error as error:
            return isinstance(error, self._psutil.AccessDenied)


class _Reaper:
    """Follows the table at the top."""

    def __init__(
        self, tree: _LinuxTree | _PolledTree, parent: int, command: int, session: int
    ) -> None:
        self._tree, self._parent, self._command, self._session = tree, parent, command, session
        self._has_succeeded = False
        self._status: int | None = None  # of the command, once it has ended
        self._is_asked = False
        self._terminate_at = self._kill_at = _NEVER
        self._refused: set[int] = set()

    def run(self) -> int:
        """Returns the command's wait status when no process is left."""
        while True:
            is_ending = min(self._terminate_at, self._kill_at) < _NEVER
            number = self._tree.next_signal(_POLL_S if is_ending else _NEVER)
            now = time.monotonic()
            if os.getppid() != self._parent:
                self._kill_at = now
            elif number in _FOR_PARENT:
                self._send(number, [self._parent])
            elif number == ASK and self._status is None:
                self._is_asked = True
                self._send(signal.SIGTERM, [self._command])
            elif number in (ASK, END):
                self._is_asked, self._terminate_at = True, now
            self._reap(now)
            if self._status is not None and not self._members():
                return self._status
            self._escalate(now)

    def _members(self) -> list[int]:
        """The processes that have to end. To start a service may be all that a command is for."""
        members = self._tree.members()
        if not self._has_succeeded:
            return members
        return [pid for pid in members if _session_of(pid) == self._session]

    def _reap(self, now: float) -> None:
        try:
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if ended[0] == self._command:
                    self._status = ended[1]
                    self._has_succeeded = self._status == 0 and not self._is_asked
                    # Output may still be on its way, as in `command > >(gzip > file)`.
                    at_once = self._is_asked or os.WIFSIGNALED(self._status)
                    self._terminate_at = now if at_once else now + GRACE_S
        except ChildProcessError:
            pass

    def _escalate(self, now: float) -> None:
        if now >= self._kill_at:  # again and again, since a process may fork meanwhile
            self._send(signal.SIGKILL, self._members())
        elif now >= self._terminate_at and self._kill_at == _NEVER:
            self._kill_at, members = now + GRACE_S, self._members()
            self._send(signal.SIGTERM, members)
            self._send(signal.SIGCONT, members)  # a stopped process handles no signal
            if not self._is_asked:
                _say(f"terminating the processes that the command left running: {members}")

    def _send(self, number: int, pids: list[int]) -> None:
        for pid in pids:
            try:
                os.kill(pid, number)
            except ProcessLookupError:
                pass
            except PermissionError:
                if pid not in self._refused:
                    self._refused.add(pid)
                    _say(
                        f"process {pid} of the command belongs to another user: waiting for it to "
                        "exit"
                    )


def _session_of(pid: int) -> int | None:
    try:
        return os.getsid(pid)
    except OSError:  # it has ended
        return None


def _say(text: str) -> None:
    try:
        os.write(2, f"raycons: {text}\n".encode(errors="backslashreplace"))
    except OSError:  # nobody reads it
        return


def _execute(command: list[str], blocked: set[int]) -> None:
    """Become the command, without what Python and the reaper have done to the signals."""
    for number in signal.SIGPIPE, signal.SIGXFSZ:
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked - {ASK, END})
    try:
        os.execvp(command[0], command)
    except OSError as error:
        _say(f"cannot run {command[0]!r}: {error.strerror}")
        os._exit(127 if isinstance(error, FileNotFoundError) else 126)


def _exit_as(status: int) -> None:
    if os.WIFSIGNALED(status):
        number = os.WTERMSIG(status)
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # it would replace that of the command
        if number != signal.SIGKILL:
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {number})
        signal.raise_signal(number)
    os._exit(os.WEXITSTATUS(status))


def main(platform: str, parent: int, command: list[str]) -> None:
    """Run the command, and exit as it does."""
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it is ignored, children have no exit status
    tree = _LinuxTree() if platform == "linux" else _PolledTree()
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    if os.getppid() != parent:
        sys.exit(1)
    if not (pid := os.fork()):
        tree.enter()
        _execute(command, set(blocked))
    session = os.getsid(0)
    os.setsid()  # to outlive a SIGKILL for the parent's whole group
    _exit_as(_Reaper(tree, parent, pid, session).run())


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), sys.argv[3:])
