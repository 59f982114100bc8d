"""The commands of `raycons`, in the sections of its help.

A command is imported only when it runs. So this table repeats the summaries, or `raycons --help`
would import most of the package.
"""

from typing import NamedTuple


class Entry(NamedTuple):
    """A command that need not be imported yet."""

    path: str  # "module:attribute", below `raycons.cli`
    summary: str  # the first sentence of its docstring


SECTIONS = {
    "Run a cluster": {
        "up": Entry("clusters:up", "Create a cluster, or resume it from its data."),
        "down": Entry(
            "clusters:down", "Stop a cluster and keep its data, so that `up` can resume it."
        ),
        "status": Entry("clusters:status", "Show every replica's role, term, log and lag."),
        "clusters": Entry("clusters:clusters", "List running and stopped clusters."),
        "members": Entry("members:members", "Add and remove replicas, and transfer leadership."),
        "dashboard": Entry("dashboard:command", "Serve a web dashboard for a cluster."),
        "backup": Entry("backup:backup", "Back up a cluster to FILE."),
        "restore": Entry("backup:restore", "Create a cluster from the backup FILE."),
        "runtime-env": Entry("runtime_env:command", "Print the runtime environment for a Ray job."),
    },
    "Break and verify the protocols": {
        "demo": Entry("tools.demo:demo", "Kill leaders under load, and check the result."),
        "chaos": Entry("tools.chaos:chaos", "Inject faults into a cluster under load."),
        "simulate": Entry("tools.simulate:command", "Simulate clusters with faults, step by step."),
        "explore": Entry(
            "tools.explore:command", "Explore every order of events in a small configuration."
        ),
        "mutants": Entry("tools.mutants:command", "Check that the simulator finds planted bugs."),
        "check": Entry("tools.check:command", "Check whether a recorded history is linearizable."),
    },
    "Measure the protocols": {
        "bench": Entry("bench:bench", "Measure throughput, latency and failover."),
        "report": Entry("tools.report:command", "Write a suite's results as a web page."),
    },
    "Build on a cluster": {
        "kv": Entry("keyvalue:kv", "Read and write keys."),
        "watch": Entry(
            "keyvalue:watch", "Print changes to the keys that begin with PREFIX until interrupted."
        ),
        "lock": Entry("locks:lock", "Run COMMAND while holding LOCK, and return its exit code."),
        "locks": Entry(
            "locks:locks", "List the holders and waiters of locks, semaphores and elections."
        ),
        "elect": Entry("locks:elect", "Run COMMAND while leading ELECTION."),
        "job": Entry("batch:command", "List jobs, or inspect and manage JOB."),
        "queue": Entry(
            "queue:command", "List queues and schedules, or inspect, manage or process QUEUE."
        ),
        "skip-call": Entry(
            "state_machine:skip_call", "Drop a call that kills or hangs every member."
        ),
        "actors": Entry("actors:actors", "List the durable actors, with their sizes and hosts."),
        "transactions": Entry(
            "transactions:transactions",
            "List open database transactions and what they are waiting for.",
        ),
        "etcd": Entry("etcd:command", "Serve the etcd protocol from this host until interrupted."),
    },
}
COMMANDS = {name: entry for section in SECTIONS.values() for name, entry in section.items()}
