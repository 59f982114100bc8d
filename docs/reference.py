"""Write the API reference to a folder: one web page for each public module, from its docstrings.

    python docs/reference.py build/docs

pdoc imports the modules, so it also documents methods whose docstrings a decorator sets, and it
reads docstrings as Markdown. Anything that it cannot resolve is an error.
"""

from __future__ import annotations

import importlib
import sys
import warnings
from pathlib import Path

import pdoc

import raycons

# Each module with its public names; None: those in its `__all__`, or all without an underscore.
MODULES = {
    "raycons": None,  # with its submodules `errors` and `trace`
    "raycons.aio": None,
    "raycons.config": ("MemberSettings", "RaftSettings", "Roles"),
    "raycons.etcd.settings": ("EtcdSettings",),
    "raycons.client.blocking": ("Kv", "Txn"),
    "raycons.client.kv": ("AsyncKv", "AsyncTxn"),
    "raycons.client.entries": None,
    "raycons.client.blocking_queues": ("Queue", "Item", "Items", "Ticket"),
    "raycons.client.queues": None,
    "raycons.client.queues.steps": ("QueueSteps",),
    "raycons.client.transactions": ("Condition", "KeyOf", "Step", "Steps"),
    "raycons.cluster.batches": ("AsyncBatch", "FailedUnit", "Progress"),
    "raycons.cluster.limiters": ("Limiter", "AsyncLimiter", "Reservation", "AsyncReservation"),
    "raycons.cluster.status": ("ClusterStatus", "ReplicaStatus"),
    "raycons.databases.transaction": ("Transaction", "AsyncTransaction"),
    "raycons.databases.participants": ("Participant", "Prepared", "Away"),
    "raycons.databases.passwords": ("WithPassword",),
    "raycons.verify": None,
    "raycons.charts": None,
}


def write(folder: Path) -> None:
    """Write the pages; the first is `index.html`."""
    for name in raycons.__all__:  # raycons imports most of its names when they are first used
        setattr(raycons, name, getattr(raycons, name))
    for module, names in MODULES.items():
        if names is not None:
            vars(importlib.import_module(module))["__all__"] = names
    pdoc.render.configure(docformat="google", footer_text=f"raycons {raycons.__version__}")
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        # Constructors of named tuples mention types that only the module's own code can resolve.
        warnings.filterwarnings("ignore", "Error parsing type annotation")
        pdoc.pdoc(*MODULES, output_directory=folder)


if __name__ == "__main__":
    write(Path(sys.argv[1]))
