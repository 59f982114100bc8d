"""The tables of the manual: each function runs its benches, and yields a heading and the rows."""

from __future__ import annotations

from collections.abc import Callable

from tools.figures import comparisons, features, recovery
from tools.figures.cells import Bench, Rows

TABLES: dict[str, Callable[[Bench], Rows]] = {
    table.__name__: table
    for table in (
        *(comparisons.processes, comparisons.gateway),
        *(comparisons.protocols, comparisons.cpu, comparisons.etcd, comparisons.elections),
        *(comparisons.experiments, comparisons.agreement),
        *(recovery.catch_up, recovery.restart, recovery.soak),
        *(features.partition, features.queues, features.actors, features.transactions),
        *(features.files, features.maps, features.overhead, features.footprint),
    )
}
WITH_ETCD = {"processes", "gateway", "protocols", "cpu", "etcd", "catch_up"}
