"""Ray's tokens: finds the one of this process, and makes Ray send it where it is expected.

Ray decides at its import whether to send a token: Ray 2.61 always does, earlier versions only with
RAY_AUTH_MODE=token. Either may be wrong for a given cluster. So this module asks the head what it
expects, and makes Ray read its settings again.
"""

import contextlib
import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

from raycons.errors import ClusterError
from raycons.runtime.cluster.ray_connection.heads import ProbeResult, probe
from raycons.runtime.ray_internals.host import ray_command
from raycons.runtime.ray_internals.process import reload_token, sends_token
from raycons.runtime.store.host import make_directory
from raycons.runtime.store.permissions import FILE
from raycons.runtime.transport.contract import Address

MODE = "RAY_AUTH_MODE"
TOKEN = "RAY_AUTH_TOKEN"
PATH = "RAY_AUTH_TOKEN_PATH"
KUBERNETES = "RAY_ENABLE_K8S_TOKEN_AUTH"  # set by KubeRay's enableK8sTokenAuth
POD_TOKEN = Path("/var/run/secrets/ray.io/serviceaccount/token")  # which Ray then sends

MAKE_TIMEOUT_S = 60.0

_given_mode = ""  # the RAY_AUTH_MODE that this module set, which is not the user's choice

REMEDY = (
    f"put the head node's token in {TOKEN}, or the file that holds it in {PATH} (default "
    "~/.ray/auth_token); `ray get-auth-token` prints it there"
)
_KUBERNETES_REMEDY = (
    "Kubernetes checks that token, so give its account the verb ray:write on the RayCluster"
)


def match_auth_mode(host: str, port: int, wanted: ProbeResult) -> ProbeResult:
    """Ask what listens at a port; if it is `wanted`, let Ray send our token as the head expects.

    Raises ClusterError if the Ray expects another token than this process has, or if RAY_AUTH_MODE
    forbids the required mode; OSError if nothing accepts the connection.
    """
    answer = probe(host, port)
    mode = os.environ.get(MODE, "").lower()
    if answer not in (wanted, ProbeResult.REFUSAL):
        return answer
    where = f"the Ray at {Address(host, port)}"
    if answer is not ProbeResult.REFUSAL:
        if not mode:
            _set_auth_mode("disabled")
        elif mode == "token" and probe(host, port, own_token()) is ProbeResult.REFUSAL:
            raise ClusterError(
                f"{where} does not use tokens, and rejects programs that send one: unset {MODE}, "
                f"which is {mode!r} here"
            )
        return answer
    if mode not in ("", "token"):
        raise ClusterError(f"{where} requires a token: unset {MODE}, which is {mode!r} here")
    token = own_token()
    if token is None:
        if _asks_kubernetes():
            return wanted  # another version of Ray may find the pod's token in another place
        raise ClusterError(f"{where} requires a token, but this process has none: {REMEDY}")
    answer = probe(host, port, token)
    if answer is ProbeResult.REFUSAL:
        remedy = _KUBERNETES_REMEDY if _asks_kubernetes() else REMEDY
        raise ClusterError(f"{where} rejected the token in {_source()}: {remedy}")
    if answer is wanted:
        _set_auth_mode("token")
    return answer


def restore_auth_mode() -> None:
    """Undo the setting of `match_auth_mode`: the next Ray may expect the opposite."""
    global _given_mode
    if _given_mode and os.environ.get(MODE) == _given_mode:
        del os.environ[MODE]
        reload_token()
    _given_mode = ""


@contextlib.contextmanager
def optional_token() -> Iterator[None]:
    """If this process has no token, let Ray try without one: the server may not require any."""
    with contextlib.ExitStack() as stack:
        if not os.environ.get(MODE) and own_token() is None and not _asks_kubernetes():
            _set_auth_mode("disabled")
            stack.callback(restore_auth_mode)
        yield


def own_token() -> str | None:
    """The token that Ray would send from here, or None.

    Raises ClusterError if the file in RAY_AUTH_TOKEN_PATH is unreadable.
    """
    if os.environ.get(TOKEN):
        return os.environ[TOKEN].strip()
    try:
        return _file().read_text().strip() or None
    except OSError as error:
        if os.environ.get(PATH):
            raise ClusterError(f"{PATH}={_file()} cannot be read ({error.strerror})") from error
        return None


@contextlib.contextmanager
def private_token() -> Iterator[None]:
    """While Ray starts and may write a token: let only this user read it.

    Ray leaves its file readable by everybody. It keeps the mode of an existing one, and takes an
    empty one for none.
    """
    file = default_file()
    with contextlib.suppress(OSError):  # Ray reports it, if it needs the file
        make_directory(file.parent)
        os.close(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, FILE))
        if stat.S_IMODE(file.stat().st_mode) & stat.S_IROTH:
            file.chmod(FILE)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            if not file.stat().st_size:
                file.unlink()


def make_token() -> None:
    """Let Ray create a token for this user, if there is none yet.

    Raises ClusterError if it cannot be written.
    """
    with private_token():
        if own_token() is not None or _asks_kubernetes():
            return
        made = subprocess.run(
            [*ray_command(), "get-auth-token", "--generate"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=MAKE_TIMEOUT_S,
            check=False,
        )
    if made.returncode:
        why = (made.stderr.strip() or "it gives no reason").splitlines()[-1]
        raise _no_token_error(why)


def unwritable_token_error(error: BaseException) -> ClusterError | None:
    """The error for a Ray that did not start because it could not write its new token, or None."""
    given = os.environ.get(TOKEN) or os.environ.get(PATH)
    return None if given or str(_file().parent) not in str(error) else _no_token_error(str(error))


def _no_token_error(why: str) -> ClusterError:
    return ClusterError(
        f"Ray cannot create a token in {_file()} ({why}): make that path writable, or set any "
        f"long secret as the token in {TOKEN}"
    )


def _file() -> Path:
    if os.environ.get(PATH):
        return Path(os.environ[PATH])
    return POD_TOKEN if _asks_kubernetes() and os.path.exists(POD_TOKEN) else default_file()


def _asks_kubernetes() -> bool:
    """Whether Ray lets Kubernetes check its tokens."""
    return os.environ.get(KUBERNETES, "").lower() in ("true", "1")


def default_file() -> Path:
    """Where Ray writes a token that it makes."""
    return Path.home() / ".ray" / "auth_token"


def _source() -> str:
    return TOKEN if os.environ.get(TOKEN) else str(_file())


def _set_auth_mode(mode: str) -> None:
    """Let Ray, and all processes that this one starts, send tokens or not."""
    global _given_mode
    if sends_token() not in (None, mode == "token"):
        os.environ[MODE] = _given_mode = mode
        reload_token()
