"""The program that runs a Ray and the cluster in it, and answers the run's questions about them."""

import contextlib
import warnings
from collections.abc import Callable
from typing import Any

from raycons.errors import RayconsError
from raycons.features.api.blocking import Cluster, start
from raycons.features.autostart import NAMESPACE, ray_name
from raycons.features.transactions.listing import transactions
from raycons.features.transactions.resolver import PROGRAM
from raycons.lab.chaos.transactions.bank_client import CLUSTER, KEY_PREFIX
from raycons.lab.chaos.transactions.children import parent_connection
from raycons.runtime.cluster.ray_connection.connecting import start_local_ray

START_TIMEOUT_S = 120.0
CALL_TIMEOUT_S = 5.0


def leader(cluster: Cluster) -> int | None:
    """The leader's process."""
    status = cluster.status()
    return next((each.pid for each in status.replicas if each.id == status.leader), None)


def resolver(cluster: Cluster) -> int | None:
    """The resolver's process; None if it has not started, or restarts."""
    import ray

    with contextlib.suppress(ray.exceptions.RayError, ValueError):
        actor: Any = ray.get_actor(ray_name(cluster.name, PROGRAM, 0), namespace=NAMESPACE)
        pid: Any = ray.get(actor.pid.remote(), timeout=CALL_TIMEOUT_S)
        return int(pid)
    return None


def unfinished(cluster: Cluster) -> list[str]:
    """The transactions that `raycons transactions` lists."""
    return [each.id for each in transactions(cluster).transactions]


def facts(cluster: Cluster) -> set[str]:
    """The transfers that the cluster's store holds."""
    return {entry.name.removeprefix(KEY_PREFIX) for entry in cluster.kv().scan(prefix=KEY_PREFIX)}


QUERIES: dict[str, Callable[[Cluster], Any]] = {
    each.__name__: each for each in (leader, resolver, unfinished, facts)
}


def answer(query: str, cluster: Cluster) -> Any:
    """The answer to one of `QUERIES`; None means that the cluster cannot say now."""
    try:
        return QUERIES[query](cluster)
    except RayconsError:
        return None


def main() -> None:
    """Answer questions until the run ends."""
    run = parent_connection()
    settings = run.recv()
    warnings.simplefilter("ignore", UserWarning)  # its advice is for permanent clusters
    start_local_ray()
    with (
        start(CLUSTER, timeout=START_TIMEOUT_S, **settings) as cluster,
        contextlib.suppress(EOFError),
    ):
        while True:
            run.send(answer(run.recv(), cluster))


if __name__ == "__main__":
    main()
