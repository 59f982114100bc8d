"""The names that stored code versions have for the classes and modules of raycons.

The version of a user's function includes the names of the classes and modules that it mentions. If
one of them changed, a job would take the unchanged function for an edited one.
"""

from raycons.runtime.serialization.origins import module_of

_CLASSES = {
    "AsyncFileJob": "AsyncFileBatch",
    "AsyncJob": "AsyncBatch",
    "FileJob": "FileBatch",
    "Job": "Batch",
    "JobCancelled": "BatchCancelled",
    "JobDeleted": "BatchDeleted",
    "JobPaused": "BatchPaused",
}
_FIELDS = {"Length": ("name", "free", "taken", "aside")}
# Without "raycons.". A package takes its modules along.
_MODULES = {
    "features.api": "api",
    "features.archive": "archive",
    "features.autostart": "autostart",
    "features.backups": "backups",
    "features.buckets": "clouds",
    "features.durable_actors": "actors",
    "features.etcd": "etcd",
    "features.jobs.input_files": "sources",
    "features.jobs.map_batches": "shards",
    "features.jobs.maps": "batches",
    "features.kv": "kv",
    "features.locks": "locks",
    "features.once": "steps",
    "features.queues": "queues",
    "features.rate_limits": "limiters",
    "features.transactions": "databases",
    "features.user_functions": "calling",
    "lab.bench.availability.figure_16": "lab.bench.availability.elections",
    "runtime.client": "client",
    "runtime.cluster": "cluster",
    "runtime.cluster.ray_connection": "cluster.runtime",
    "runtime.exit_hooks": "exit_hooks",
    "runtime.forks": "forks",
    "runtime.green_threads": "green_threads",
    "runtime.member": "member",
    "runtime.member.actor": "member.process.actor",
    "runtime.member.ray_support": "member.runtime",
    "runtime.ray_internals": "ray_internals",
    "runtime.serialization": "serialization",
    "runtime.serialization.defaults": "actors.defaults",
    "runtime.single_paxos": "decree",
    "runtime.state_machines": "machines",
    "runtime.store": "store",
    "runtime.system": "system",
    "runtime.transport": "transport",
    "util.backoff": "backoff",
    "util.buggify": "buggify",
    "util.error_groups": "error_groups",
    "util.formatting": "formatting",
    "util.latency": "latency",
    "util.numeric": "numeric",
    "util.rtt": "rtt",
}


def released_class(kind: type) -> tuple[str, object]:
    """Return the name of any class, and its fields if it is a named tuple.

    >>> from raycons import JobPaused
    >>> released_class(JobPaused), released_class(int)
    (('BatchPaused', None), ('int', None))
    """
    name, fields = kind.__name__, getattr(kind, "_fields", None)
    if module_of(kind).startswith(("raycons.errors", "raycons.features.")):
        return _CLASSES.get(name, name), _FIELDS.get(name, fields)
    return name, fields


def released_module_name(name: str) -> str:
    """Return the name of any module.

    >>> released_module_name("raycons.features.jobs.maps.errors"), released_module_name("os.path")
    ('raycons.batches.errors', 'os.path')
    """
    if not name.startswith("raycons."):
        return name
    if released := _MODULES.get(name.removeprefix("raycons.")):
        return f"raycons.{released}"
    package, _, last = name.rpartition(".")
    return f"{released_module_name(package)}.{last}"
