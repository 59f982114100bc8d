"""A driver that uses Ray Client (`ray://`), with and without access to the members' ports."""

from pathlib import Path

import pytest

from tests.runtime.cluster.test_nodes import run

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

HEAD = """
        import asyncio, contextlib, logging, socket, threading
        from concurrent.futures import ThreadPoolExecutor

        import pytest

        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        os.environ["RAYCONS_HOME"] = str(home)
        Cluster(
            initialize_head=True,
            head_node_args={
                "num_cpus": 1,
                "env_vars": {"RAYCONS_HOME": str(home), "RAY_worker_niceness": "0"},
                "object_store_memory": 80 * 1024 * 1024,
                "include_dashboard": False,
                "ray_client_server_port": port,
            },
        )

        def connect(port, **options):
            for attempts_left in (2, 1, 0):
                try:
                    return ray.init(f"ray://127.0.0.1:{port}", log_to_driver=False, **options)
                except ConnectionError:  # the server that Ray starts for this driver can end
                    if not attempts_left:
                        raise
"""


def run_with_head(tmp_path: Path, script: str) -> None:
    run(tmp_path, HEAD + script)


def test_threads_start_together_and_late_replies_are_quiet(tmp_path: Path) -> None:
    run_with_head(
        tmp_path,
        """
        connect(port)
        errors, collector = [], logging.Handler(logging.ERROR)
        collector.emit = errors.append
        logging.getLogger("ray").addHandler(collector)

        together, get_actor = threading.Barrier(2), ray.get_actor

        def miss_together(name, namespace):
            try:
                return get_actor(name, namespace)
            except ValueError:
                if name.endswith("/supervisor"):
                    together.wait(120)
                raise

        def start(_):
            return raycons.start("prod", replicas=1, storage="memory", timeout=200)

        ray.get_actor = miss_together
        first, second = ThreadPoolExecutor().map(start, range(2))
        assert first.uuid == second.uuid
        kv_of(first).put("key", b"1", timeout=60)

        member = get_actor("prod/replica-1", "raycons")
        pid = first.status(timeout=60).replicas[0].pid
        os.kill(pid, signal.SIGSTOP)
        abandoned, awaited = (member.introduce.remote().future() for _ in range(2))
        assert abandoned.cancel()
        os.kill(pid, signal.SIGCONT)
        awaited.result(60)
        ray.get(member.introduce.remote())
        assert not errors, errors
        """,
    )


def test_an_extra_connection_is_refused(tmp_path: Path) -> None:
    run_with_head(
        tmp_path,
        """
        def refuse_all():
            for call in raycons.start, raycons.connect, raycons.stop:
                with pytest.raises(raycons.ClusterError, match="without allow_multiple"):
                    call("prod")
            with pytest.raises(raycons.ClusterError, match="without allow_multiple"):
                asyncio.run(raycons.aio.connect("prod"))

        import raycons.aio

        connect(port)
        extra = connect(port, allow_multiple=True)
        cluster = raycons.start("prod", replicas=1, storage="memory", timeout=200)
        kv_of(cluster).put("key", b"1", timeout=60)
        with extra:
            refuse_all()
        ray.util.client.ray.get_context().disconnect()  # only the default connection
        refuse_all()
        """,
    )


def test_waiting_calls_raise_once_ray_client_gives_up(tmp_path: Path) -> None:
    run_with_head(
        tmp_path,
        """
        relay, is_cut = socket.create_server(("127.0.0.1", 0)), threading.Event()

        def pump(source, sink):
            with contextlib.suppress(OSError):
                while (data := source.recv(65536)) and not is_cut.is_set():
                    sink.sendall(data)
            for each in source, sink:
                with contextlib.suppress(OSError):
                    each.shutdown(socket.SHUT_RDWR)

        def forward():
            while near := relay.accept()[0]:
                with contextlib.suppress(OSError):
                    far = socket.create_connection(("127.0.0.1", port))
                    for pair in (near, far), (far, near):
                        threading.Thread(target=pump, args=pair, daemon=True).start()

        class Inbox:
            items = 0

            @raycons.when(lambda self: self.items)
            def take(self):
                self.items -= 1

        threading.Thread(target=forward, daemon=True).start()
        os.environ["RAY_CLIENT_RECONNECT_GRACE_PERIOD"] = "3"
        connect(relay.getsockname()[1])
        options = {"replicas": 1, "storage": "memory", "transport": "actor", "timeout": 200}
        cluster = raycons.start("prod", state_machine=Inbox, **options)
        kv_of(cluster).put("key", b"1", timeout=60)
        raycons.connect("prod").lock("lock").acquire()
        cluster.limiter("limit", 1, per=3600).__enter__()
        ticket = cluster.queue("unserved").put(b"item")
        job = cluster.map("slow", time.sleep, [3600])
        waits = {
            "condition": cluster.state_machine().take,
            "lock": cluster.lock("lock").acquire,
            "permit": cluster.limiter("limit", 1, per=3600).__enter__,
            "item": cluster.queue("empty").take,
            "ticket": ticket.result,
            "watch": lambda: next(cluster.kv().watch("other")),
            "results": lambda: list(job),
            "job": job.watch,
        }
        threads = ThreadPoolExecutor(len(waits))
        calls = {name: threads.submit(wait) for name, wait in waits.items()}
        cluster.status(timeout=60)
        assert not {name: call.exception() for name, call in calls.items() if call.done()}

        is_cut.set()
        with contextlib.suppress(AssertionError):
            eventually(lambda: all(call.done() for call in calls.values()), 90, "all calls end")
        ends = {name: call.done() and call.exception() for name, call in calls.items()}
        if not all(isinstance(end, raycons.RayconsError) for end in ends.values()):
            print(ends, flush=True)
            os._exit(1)  # without waiting for the threads
        assert "Ray Client has lost its connection" in str(ends["watch"])
        with pytest.raises(raycons.ClusterError, match="Ray Client has lost its connection"):
            raycons.start("prod")  # rather than in a new, local Ray

        is_cut.clear()
        ray.shutdown()
        connect(relay.getsockname()[1])
        assert kv_of(cluster).get("key", timeout=60) == b"1"
        """,
    )


def test_a_driver_through_ray_client_falls_back_to_actor_calls(tmp_path: Path) -> None:
    run_with_head(
        tmp_path,
        """
        connect(port, namespace="elsewhere")
        assert ray.util.client.ray.is_connected()


        async def transport(client):
            return type(client._transport._chosen).__name__


        def serve(cluster, key):
            kv = kv_of(cluster)
            kv.put(key, b"1", timeout=30)
            assert kv.get(key, timeout=30) == b"1"
            assert whole(cluster), cluster.status()
            return cluster.kv()._client.run(transport)


        assert serve(raycons.start("prod"), "by-port") == "FallbackClientTransport"

        async def no_way(host, port, **_):
            attempts.append(port)
            raise ConnectionRefusedError(f"{host}:{port}")

        attempts = []
        asyncio.open_connection = no_way
        cluster = raycons.connect("prod")
        assert len(attempts) == 3  # it tried every member before it gave the ports up
        assert serve(cluster, "by-calls") == "ActorClientTransport"

        # The leader is killed under it: calls find the next one as connections do.
        leader = cluster.status().replica(cluster.status().leader)
        os.kill(leader.pid, signal.SIGKILL)
        kv = kv_of(cluster)
        kv.put("after", b"2", timeout=30)
        assert kv.get("by-calls", timeout=30) == b"1"
        raycons.stop("prod", destroy=True)
        """,
    )
