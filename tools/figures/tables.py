"""The tables of the manual: each function runs its benches, and yields a heading and the rows."""

from collections.abc import Callable

from tools.figures import comparisons, features
from tools.figures.cells import Bench, Rows

TABLES: dict[str, Callable[[Bench], Rows]] = {
    table.__name__: table
    for table in (
        *(comparisons.protocols, comparisons.cpu, features.state_machine, comparisons.experiments),
        *(features.partition, comparisons.catch_up, comparisons.processes, features.queues),
        *(comparisons.gateway, features.actors, features.transactions, features.files),
        *(features.maps, features.footprint, comparisons.roles, comparisons.elections),
        *(features.large_object, features.waiting),
    )
}
WITH_ETCD = {"processes", "gateway", "protocols", "cpu", "catch_up"}
