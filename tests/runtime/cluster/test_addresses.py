"""Which Ray a program joins, and the errors if it can join none."""

import contextlib
import json
import os
import stat
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from raycons.errors import ClusterError
from raycons.runtime.cluster.ray_connection import addresses, connecting, tokens
from raycons.runtime.cluster.ray_connection.addresses import address_to_join, is_head_down
from raycons.runtime.cluster.ray_connection.ray_record import RECORD, LocalRay
from raycons.runtime.system.processes import start_time
from tests.runtime.cluster.heads import closed_port, dashboard, head, serving, status

Answers = Callable[[bytes], bytes]


@pytest.fixture
def modes(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[str]:
    """An account without a Ray, an address or a token; how Ray is told to authenticate."""
    for name in ("RAY_ADDRESS", tokens.MODE, tokens.TOKEN, tokens.PATH, tokens.KUBERNETES):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("RAYCONS_HOME", str(tmp_path / "data"))
    monkeypatch.setattr("ray._private.services.find_bootstrap_address", lambda _: None)
    monkeypatch.setattr("ray._private.services.find_gcs_addresses", frozenset)
    monkeypatch.setattr("ray._private.services.find_node_ids", lambda: {"node"})
    told: list[str] = []
    monkeypatch.setattr(tokens, "_set_auth_mode", told.append)
    return told


def record(tmp_path: Path, address: str) -> None:
    """What `raycons up` leaves behind."""
    (tmp_path / "data").mkdir(exist_ok=True)
    running = LocalRay(os.getpid(), start_time(os.getpid()) or 0, address)
    (tmp_path / "data" / RECORD).write_bytes(msgspec.json.encode(running))


def test_without_a_ray_there_is_no_address(modes: list[str]) -> None:
    assert address_to_join() is None


def test_the_ray_of_raycons_up_is_joined_with_its_token(modes: list[str], tmp_path: Path) -> None:
    with serving(head("secret")) as port:
        record(tmp_path, f"127.0.0.1:{port}")
        with pytest.raises(ClusterError, match="requires a token, but this process has none"):
            address_to_join()
        (tmp_path / ".ray").mkdir()
        (tmp_path / ".ray" / "auth_token").write_text("secret\n")
        assert address_to_join() == f"127.0.0.1:{port}"
    assert modes == ["token"]


@pytest.mark.parametrize("named", [True, False])
def test_a_ray_that_lets_kubernetes_check_tokens_gets_that_of_the_pod(
    modes: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path, named: bool
) -> None:
    monkeypatch.setenv("RAY_AUTH_MODE", "token")  # KubeRay sets these two, and no token
    monkeypatch.setenv("RAY_ENABLE_K8S_TOKEN_AUTH", "true")
    monkeypatch.setattr(tokens, "POD_TOKEN", tmp_path / "token")
    with serving(head("of the pod")) as port:
        address = f"127.0.0.1:{port}"
        monkeypatch.setenv("RAY_ADDRESS", address if named else "")
        monkeypatch.setattr("ray._private.services.find_bootstrap_address", lambda _: address)
        assert address_to_join() == address  # Ray may know another place
        (tmp_path / "token").write_text("of the pod")
        assert address_to_join() == address
        (tmp_path / "token").write_text("of an account without rights")
        with pytest.raises(ClusterError, match="give its account the verb ray:write"):
            address_to_join()
        monkeypatch.setenv("RAY_ENABLE_K8S_TOKEN_AUTH", "false")
        with pytest.raises(ClusterError, match="requires a token, but this process has none"):
            address_to_join()


def test_a_ray_that_asks_for_no_token_gets_none(
    modes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with serving(head(None)) as port:
        monkeypatch.setattr(
            "ray._private.services.find_bootstrap_address", lambda _: f"127.0.0.1:{port}"
        )
        assert address_to_join() == f"127.0.0.1:{port}"
        assert modes == ["disabled"]
        monkeypatch.setenv(tokens.MODE, "token")
        monkeypatch.setenv(tokens.TOKEN, "secret")
        with pytest.raises(ClusterError, match="unset RAY_AUTH_MODE"):
            address_to_join()


@pytest.mark.parametrize(
    ("name", "value", "says"),
    [
        (tokens.TOKEN, "wrong", "rejected the token in RAY_AUTH_TOKEN"),
        (tokens.PATH, "/nowhere", "/nowhere cannot be read"),
        (tokens.MODE, "disabled", "unset RAY_AUTH_MODE"),
    ],
)
def test_errors_name_the_problem_with_the_token(
    modes: list[str], monkeypatch: pytest.MonkeyPatch, name: str, value: str, says: str
) -> None:
    monkeypatch.setenv(name, value)
    with serving(head("secret")) as port:
        monkeypatch.setenv("RAY_ADDRESS", f"127.0.0.1:{port}")
        with pytest.raises(ClusterError, match=says):
            address_to_join()
    assert modes == []


@pytest.mark.parametrize(
    ("address", "says"),
    [
        ("auto", "Ray is not running on this host: start it with `raycons up`"),
        ("http://head:8265", "accepts Ray jobs .* connect to the head node instead: head:6379"),
        ("http://[fd00::1]:8265/", r"connect to the head node instead: \[fd00::1\]:6379"),
        ("head", "as in HOST:6379"),
        ("head:ray", "as in HOST:6379"),
        ("head:99999", "as in HOST:6379"),
        ("ray://head", "as in ray://HOST:10001"),
        ("no-such-host.invalid:6379", "cannot find the host 'no-such-host.invalid'"),
    ],
)
def test_an_address_that_names_no_ray_is_explained(
    modes: list[str], monkeypatch: pytest.MonkeyPatch, address: str, says: str
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", address)
    with pytest.raises(ClusterError, match=says):
        address_to_join()


@pytest.mark.parametrize(
    ("scheme", "answer", "says"),
    [
        ("", dashboard, "a web server, such as Ray's dashboard"),
        ("ray://", dashboard, "a web server, such as Ray's dashboard"),
        ("", lambda _: status(12), "or to the Ray Client server at ray://127.0.0.1:10001"),
        ("ray://", head(None), "without ray://"),
        ("", lambda _: b"-ERR unknown command", "does not respond like Ray"),
    ],
)
def test_a_port_of_another_service_is_explained(
    modes: list[str], monkeypatch: pytest.MonkeyPatch, scheme: str, answer: Answers, says: str
) -> None:
    with serving(answer) as port:
        monkeypatch.setenv("RAY_ADDRESS", f"{scheme}127.0.0.1:{port}")
        with pytest.raises(ClusterError, match=says):
            address_to_join()


def test_a_ray_that_is_gone_is_not_waited_for(
    modes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    gone = f"127.0.0.1:{closed_port()}"
    began = time.monotonic()
    for address in (gone, f"ray://{gone}"):
        monkeypatch.setenv("RAY_ADDRESS", address)
        with pytest.raises(
            ClusterError, match=f"Ray is not responding at RAY_ADDRESS={address} .*unset"
        ):
            address_to_join()
    monkeypatch.setattr("ray._private.services.find_bootstrap_address", lambda _: gone)
    monkeypatch.setenv("RAY_ADDRESS", "auto")
    with pytest.raises(ClusterError, match="Ray is not running on this host"):
        address_to_join()
    assert time.monotonic() - began < 30  # Ray itself waits for a minute


def test_any_ray_means_one_that_takes_this_process(
    modes: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("RAY_ADDRESS", "auto")
    with serving(head("secret")) as closed, serving(head(None)) as open_to_all:
        record(tmp_path, f"127.0.0.1:{closed}")
        with pytest.raises(ClusterError, match=f"127.0.0.1:{closed} requires a token"):
            address_to_join()
        monkeypatch.setattr(
            "ray._private.services.find_gcs_addresses",
            lambda: {f"127.0.0.1:{closed}", f"127.0.0.1:{open_to_all}"},
        )
        assert address_to_join() == f"127.0.0.1:{open_to_all}"


def test_a_ray_without_a_node_here_cannot_be_joined(
    modes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(addresses, "NODE_S", 0.0)
    monkeypatch.setattr("ray._private.services.find_node_ids", set)
    with serving(head(None)) as port:
        monkeypatch.setenv("RAY_ADDRESS", f"127.0.0.1:{port}")
        with pytest.raises(ClusterError, match="no node on this host"):
            address_to_join()


def test_the_address_of_ray_client_is_taken(
    modes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with serving(lambda _: status(12)) as port:
        monkeypatch.setenv("RAY_ADDRESS", f"ray://127.0.0.1:{port}")
        assert address_to_join() == f"ray://127.0.0.1:{port}"


@pytest.mark.skipif(not Path("/proc/net/if_inet6").exists(), reason="no IPv6 here")
def test_a_head_with_an_ipv6_address_is_joined(
    modes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with serving(head(None), "::1") as port:
        monkeypatch.setenv("RAY_ADDRESS", f"[::1]:{port}")
        assert address_to_join() == f"[::1]:{port}"


@pytest.mark.skipif(not Path("/proc/net/if_inet6").exists(), reason="no IPv6 here")
def test_advice_about_an_ipv6_address_can_be_followed(
    modes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with serving(dashboard, "::1") as port:
        monkeypatch.setenv("RAY_ADDRESS", f"[::1]:{port}")
        with pytest.raises(ClusterError, match=r"head node instead: \[::1\]:6379"):
            address_to_join()
    with serving(head("secret"), "::1") as port:
        monkeypatch.setenv("RAY_ADDRESS", f"[::1]:{port}")
        with pytest.raises(ClusterError, match=rf"the Ray at \[::1\]:{port} requires"):
            address_to_join()


@pytest.mark.usefixtures("processes")
def test_one_program_joins_rays_with_and_without_tokens() -> None:
    """Whatever this release of Ray does by itself, and whatever the Ray before asked for."""
    program = """
import contextlib
import json
import os
import sys
from ray._private import services
from ray._raylet import get_authentication_mode
from raycons.runtime.cluster.ray_connection.addresses import address_to_join, is_head_down

services.find_node_ids = lambda: {"node"}
modes = [int(get_authentication_mode())]
for os.environ["RAY_ADDRESS"] in sys.argv[1:]:
    address_to_join()
    modes.append(int(get_authentication_mode()))
print(json.dumps(modes))
"""
    token = "secret" * 6
    environment = {**os.environ, tokens.TOKEN: token}
    environment.pop(tokens.MODE, None)
    with serving(head(token)) as closed, serving(head(None)) as open_to_all:
        addresses = [f"127.0.0.1:{port}" for port in (closed, open_to_all, closed, open_to_all)]
        done = subprocess.run(
            [sys.executable, "-c", program, *addresses[:3], "local", *addresses[3:], "local"],
            env=environment,
            capture_output=True,
            text=True,
            check=False,
        )
    assert done.returncode == 0, done.stderr
    usual, *modes = json.loads(done.stdout)
    assert modes == [1, 0, 1, usual, 0, usual]


def test_a_service_that_is_no_head_does_not_decide_about_tokens(
    modes: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A Ray that is then started would ask nobody for a token."""
    with serving(lambda _: status(12)) as port:
        monkeypatch.setattr(
            "ray._private.services.find_bootstrap_address", lambda _: f"127.0.0.1:{port}"
        )
        assert address_to_join() is None
    assert modes == []


@pytest.mark.usefixtures("processes")
def test_a_token_is_made_where_there_is_none(
    modes: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    tokens.make_token()
    made = tokens.own_token()
    assert made
    file = tmp_path / ".ray" / "auth_token"
    assert file.read_text() == made
    assert (mode(file.parent), mode(file)) == (0o700, 0o600)
    monkeypatch.setattr(subprocess, "run", None)
    file.chmod(0o644)  # as Ray leaves it
    tokens.make_token()
    assert tokens.own_token() == made
    assert mode(file) == 0o600


def test_a_ray_that_makes_no_token_leaves_no_trace(modes: list[str], tmp_path: Path) -> None:
    with tokens.private_token():
        assert mode(tmp_path / ".ray" / "auth_token") == 0o600
        assert tokens.own_token() is None
    assert not (tmp_path / ".ray" / "auth_token").exists()


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.usefixtures("processes")
def test_a_token_that_cannot_be_written_is_named(modes: list[str], tmp_path: Path) -> None:
    (tmp_path / ".ray").touch()
    with pytest.raises(ClusterError, match=r"cannot create a token in .*auth_token"):
        tokens.make_token()


def test_a_head_is_away_if_nothing_listens_there(monkeypatch: pytest.MonkeyPatch) -> None:
    def joined(port: int) -> SimpleNamespace:
        return SimpleNamespace(core_worker=0, node=SimpleNamespace(gcs_address=f"127.0.0.1:{port}"))

    with serving(head(None)) as port:
        monkeypatch.setattr("ray._private.worker.global_worker", joined(port))
        assert not is_head_down()
    monkeypatch.setattr("ray._private.worker.global_worker", joined(closed_port()))
    assert is_head_down()
    monkeypatch.setattr("ray._private.worker.global_worker", SimpleNamespace())  # with Ray Client
    assert not is_head_down()
    leaving = SimpleNamespace(core_worker=object(), node=None)  # during `ray.shutdown`
    monkeypatch.setattr("ray._private.worker.global_worker", leaving)
    assert is_head_down()


@pytest.mark.parametrize(("failures", "joins"), [(2, True), (3, False)])
def test_a_server_of_ray_client_that_fails_to_start_gets_more_attempts(
    monkeypatch: pytest.MonkeyPatch, failures: int, joins: bool
) -> None:
    attempts: list[str] = []

    def init(address: str) -> None:
        attempts.append(address)
        if len(attempts) <= failures:
            raise ConnectionAbortedError("Starting Ray client server failed")

    monkeypatch.setattr(connecting, "_init", init)
    with contextlib.nullcontext() if joins else pytest.raises(ConnectionAbortedError):
        connecting._init_with_retries("ray://head:10001")
    assert len(attempts) == 3
