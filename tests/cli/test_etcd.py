"""`raycons up --etcd` and `raycons etcd`."""

import contextlib
import select
import signal
import subprocess
from collections.abc import Iterator

import pytest

from raycons.cli.main import run
from tests.cli.sandbox import TIMEOUT_S, Sandbox, without_route_warning
from tests.features.etcd.clients.programs import Etcdctl
from tests.runtime.cluster.etcd_http import free_port, listens, post, value_at
from tests.waiting import eventually


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("up --etcd localhost", "expected 2379, 0.0.0.0:2379"),
        ("up --etcd ::1:2379", "expected 2379, 0.0.0.0:2379"),
        ("up --etcd 0.0.0.0:2379", "anyone who can reach the port"),
        ("up --etcd [::]:2379", "on ::, anyone"),
        ("up --etcd-users users.txt", "need --etcd PORT"),
        ("up --etcd 2379 --no-etcd", "contradict"),
        ("up --etcd 2379 --protocol caspaxos", "which caspaxos does not have"),
        ("up --etcd 2379 --etcd-max-txn-ops 0", "max_txn_ops=0"),
        ("etcd --listen 0.0.0.0:2379", "anyone who can reach the port"),
        ("etcd --progress-interval 0", "progress_s=0"),
        ("etcd --client-authority ca.pem", "client certificates need TLS"),
    ],
)
def test_wrong_usage_is_refused_without_a_ray(
    line: str, text: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "raycons.cli.clusters.configure_ray", lambda: None
    )  # it changes this process
    assert run(line.split()) == 2
    assert text in capsys.readouterr().err


@pytest.fixture
def sandbox(processes: None) -> Iterator[Sandbox]:
    with contextlib.closing(Sandbox()) as sandbox:
        yield sandbox


@contextlib.contextmanager
def foreground(sandbox: Sandbox) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """`raycons etcd`, and the port that it has printed."""
    with sandbox.begin("etcd", "--listen", "0", stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            assert select.select([process.stdout], [], [], TIMEOUT_S)[0]
            host, _, port = process.stdout.readline().decode().rpartition(":")
            assert host == "http://127.0.0.1"
            yield process, int(port)
        finally:
            process.kill()


def ending(process: subprocess.Popen[bytes]) -> tuple[int, str]:
    """Its exit code and its stderr, without Ray's remark on a host that has no network."""
    _, errors = process.communicate(timeout=TIMEOUT_S)
    return process.returncode, without_route_warning(errors).decode()


@pytest.mark.long
def test_gateways_outlive_up_and_return_in_the_next_ray(sandbox: Sandbox) -> None:
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    assert sandbox.json("up", "--replicas", "1", "--etcd", str(port))["etcd"] == [url]
    post(port, "kv/put", key=b"a", value=b"1")
    assert Etcdctl(url)("get", "a") == ["a", "1"]
    assert sandbox.json("down")["ray_stopped"]
    assert not listens(port)
    assert url in sandbox.run("up").stdout.decode()
    assert value_at(port, b"a") == b"1"
    assert sandbox.json("up", "--no-etcd")["etcd"] == []
    assert not listens(port)


@pytest.mark.long
def test_the_foreground_follows_its_cluster_until_that_is_destroyed(sandbox: Sandbox) -> None:
    sandbox.json("up", "--replicas", "1")
    with foreground(sandbox) as (lasting, port), foreground(sandbox) as (ended, other):
        post(port, "kv/put", key=b"a", value=b"1")
        assert sandbox.json("down")["ray_stopped"]
        sandbox.json("up", "--transport", "actor")  # no old address works: it has to ask Ray
        eventually(
            lambda: value_at(port, b"a") == value_at(other, b"a") == b"1",
            within_s=60,
            what="both serve",
        )
        ended.send_signal(signal.SIGTERM)
        assert ending(ended) == (0, "")
        sandbox.json("down", "--destroy", "--yes")
        assert ending(lasting) == (1, "raycons: cluster 'default' was destroyed\n")


@pytest.mark.long
def test_the_foreground_ends_at_a_signal_and_with_a_cluster_in_memory(sandbox: Sandbox) -> None:
    sandbox.json("up", "--replicas", "1", "--storage", "memory")
    for number in (signal.SIGINT, signal.SIGTERM):
        with foreground(sandbox) as (process, port):
            process.send_signal(number)
            assert ending(process) == (0, "")
    with foreground(sandbox) as (process, port):
        refused = sandbox.run("etcd", "--listen", str(port))
        assert (refused.returncode, b"cannot listen on" in refused.stderr) == (2, True)
        sandbox.json("down")
        code, errors = ending(process)
        assert (code, len(errors.splitlines())) == (1, 1), errors
