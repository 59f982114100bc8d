"""Checks that Ray's nodes see the local files of the program."""

import os
from collections.abc import Iterable, Sequence
from typing import Any

from raycons.errors import BadArgument
from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.maps.running.ray_options import missing_resources
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.serialization.pickles import loads

PATIENCE_S = 30.0
_SAMPLES = 8


def check_visible(inputs: Iterable[File | str], spec: BatchSpec) -> None:
    """Raise BadArgument if a node that may run units lacks some of these files or folders.

    It blocks, and asks the other nodes that have the resources of a unit of this batch. A node that
    is slow to answer, or joins later, is not checked: there, opening the file raises an error that
    names the node.
    """
    local = [each for each in inputs if str(each).startswith("/")]
    options = loads(spec.options) if local and spec.options else {}
    is_placed = not isinstance(options.get("scheduling_strategy") or "", str)
    if not local or is_placed or options.get("label_selector"):  # the user has chosen the nodes
        return
    import ray

    if not ray.is_initialized():
        return
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    sample = [*local[:: len(local) // _SAMPLES + 1], local[-1]]
    expected = [(str(each), each.version if isinstance(each, File) else None) for each in sample]
    here = _this_node()
    probe: Any = ray.remote(num_cpus=0, max_retries=0)(_make_probe())
    asked = {}
    for node in ray.nodes():  # type: ignore[no-untyped-call]
        has_room = node["Alive"] and not missing_resources(options, node["Resources"])
        if has_room and node["NodeID"] != here:
            there = NodeAffinitySchedulingStrategy(node["NodeID"], soft=False)
            asked[probe.options(scheduling_strategy=there).remote(expected)] = node
    if not asked:
        return
    answered, late = ray.wait(list(asked), num_returns=len(asked), timeout=PATIENCE_S)
    for each in late:
        ray.cancel(each)
    for each in answered:
        try:
            problem = ray.get(each)
        except ray.exceptions.RayError:  # the node has left
            continue
        if problem:
            raise BadArgument(
                f"{problem} on Ray node {asked[each]['NodeManagerAddress']}, which runs workers. "
                "Use a bucket, or a folder that all nodes mount at the same path"
            )


def _this_node() -> str:
    import ray

    return ray.get_runtime_context().get_node_id()


def _make_probe() -> Any:
    """A local function travels by value, so the node imports nothing for it."""

    def probe(expected: Sequence[tuple[str, str | None]]) -> str | None:
        for path, _ in expected:
            if not os.access(path, os.R_OK):
                return f"{path} does not exist or cannot be read"
        # One file may have changed since it was listed. If all differ, they are copies.
        if len(dict(expected)) > 1 and all(
            version not in (None, str(os.stat(path).st_mtime_ns)) for path, version in expected
        ):
            return f"{expected[0][0]} is a copy with a different modification time"
        return None

    return probe
