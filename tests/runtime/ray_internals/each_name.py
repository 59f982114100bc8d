"""A program that joins Ray, hides each private name in turn, and runs the code that needs it."""

import contextlib
import logging
import sys
import threading
from collections.abc import Callable
from typing import Any
from unittest import mock

import ray
from ray._private.node import Node

import raycons
from raycons.features.durable_actors import classes, deadlock_detector, waits
from raycons.features.jobs.maps.code.references import describe_lost_reference
from raycons.features.jobs.maps.running import cpus, jobs, ray_options, variables
from raycons.features.user_functions.kinds import without_remote
from raycons.runtime import exit_hooks
from raycons.runtime.cluster.ray_connection import addresses, connecting, nodes
from raycons.runtime.member.monitoring.logs import ray_log_directory
from raycons.runtime.member.ray_support.broken_calls import fail_broken_calls_at_once
from raycons.runtime.member.ray_support.death_notices import is_own_death
from raycons.runtime.ray_internals import gcs, guards, host, local_nodes, objects, patches, process
from tests.runtime.ray_internals.hiding import FUNCTIONS, hidden, is_optional, names_in

TESTED = f"was tested with Ray {guards.OLDEST_RAY} and {guards.NEWEST_RAY}"


class Model:
    @ray.method(num_returns=1)
    def __call__(self) -> None: ...

    predict = __call__


def leave_process_group() -> None:
    with contextlib.ExitStack() as undo:
        patches.leave_process_group(undo, [])


def skip_cloud_detection() -> None:
    with contextlib.ExitStack() as undo:
        patches.skip_cloud_detection(undo)


def join_again() -> None:
    """All that surrounds `ray.init`."""
    with mock.patch("ray.init"), mock.patch("sys.orig_argv", ["\udcff"]):
        connecting._join_at(ray.get_runtime_context().gcs_address)
    connecting.note_private_ray()


def use_cluster(name: str) -> None:
    with raycons.connect(name) as cluster:
        cluster.kv().put("key", b"value")


def raise_uncaught() -> None:
    with mock.patch("sys.excepthook") as former, mock.patch.object(exit_hooks, "_is_hooked", False):
        exit_hooks.keep_excepthook_from_waiting()
        sys.excepthook(ValueError, ValueError(), None)
    former.assert_called_once()


def print_from_another_job() -> None:
    worker = ray._private.worker
    with (
        mock.patch.object(worker.global_worker, "_filter_logs_by_job", True),
        mock.patch.object(worker.global_worker_stdstream_dispatcher, "emit") as emit,
    ):
        patches.show_other_jobs(lambda name: True)
        worker.global_worker_stdstream_dispatcher.emit({"job": "another"})
    emit.assert_called_once()


def ask_ray_client() -> None:
    with mock.patch.object(ray.util.client.ray.get_context(), "is_connected", return_value=True):
        process.client_connection()


def callers(name: str) -> dict[Any, Callable[[], object]]:
    """For each function that is not simply called without arguments: code that uses it."""
    actor = ray.get_actor(f"{name}/replica-1", namespace="raycons")
    id, reference = objects.actor_id(actor), ray.put(1)
    task, kind = ray.remote(max_calls=1)(lambda: None), ray.remote(Model)
    node = mock.create_autospec(Node, instance=True)
    node.all_processes = {"raylet": [mock.Mock(["process"])]}
    connection = mock.Mock(["data_client"], data_client=mock.Mock(["_last_exception"]))
    upload = {"runtime_env": {"working_dir": "gcs://lost.zip"}}
    return {
        gcs.actor_name: lambda: deadlock_detector._host_with(id),
        gcs.draining_nodes: lambda: nodes._exclusions_on_head([], {}),
        gcs.has_flag: lambda: is_own_death("A worker died or was killed. Worker ID: 1"),
        gcs.has_package: lambda: ray_options.lost_upload(upload),
        gcs.implicit_resource: lambda: gcs.implicit_resource("a"),
        gcs.kv_get: lambda: variables.share_variables({}),
        gcs.kv_put_if_absent: lambda: variables.share_variables({}),
        gcs.set_flag: lambda: gcs.set_flag("a"),
        gcs.upload_package: lambda: gcs.upload_package("0", b"zip"),
        host.has_node: lambda: addresses._await_node("", ""),
        local_nodes.node_process: lambda: local_nodes.node_process(node, "raylet"),
        local_nodes.restart_gcs: lambda: local_nodes.restart_gcs(node),
        local_nodes.skip_signal_handlers: lambda: local_nodes.skip_signal_handlers(mock.Mock()),
        local_nodes.start_head: lambda: local_nodes.start_head({}),
        objects.actor_id: lambda: jobs.has_started(jobs.this_job(), actor),
        objects.actor_state: lambda: connecting.is_actor_dead(actor),
        objects.awaited_references: lambda: waits.awaited_calls(threading.main_thread(), None),
        objects.future_reference: lambda: objects.future_reference(reference.future()),
        objects.objects_exist: lambda: describe_lost_reference([reference]),
        objects.pending_reference: lambda: cpus._without_cpu(lambda: None),
        objects.pickled_actor_name: lambda: objects.pickled_actor_name(b""),
        objects.ray_method_options: lambda: classes.method_options(Model),
        objects.unwrap_actor_class: lambda: without_remote(kind),
        objects.unwrap_options: lambda: [without_remote(it.options()) for it in (task, kind)],
        objects.unwrap_task: lambda: without_remote(task),
        patches.await_named_actors: lambda: patches.await_named_actors("unused"),
        patches.filter_notices: join_again,
        patches.leave_process_group: leave_process_group,
        patches.set_command_line: join_again,
        patches.show_other_jobs: print_from_another_job,
        patches.skip_cloud_detection: skip_cloud_detection,
        patches.skip_crash_handler: join_again,
        patches.skip_exception_report: raise_uncaught,
        patches.skip_sigterm_handler: join_again,
        process.client_connection: ask_ray_client,
        process.head_address: addresses.is_head_down,
        process.is_client_broken: lambda: process.is_client_broken(connection),
        process.log_directory: lambda: (ray_log_directory(), nodes.find_autoscaler()),
        process.raylet_socket: addresses.is_node_gone,
        process.reload_worker_settings: fail_broken_calls_at_once,
    }


def is_refused(use: Callable[[], object]) -> bool:
    try:
        use()
    except raycons.ClusterError as error:
        if TESTED not in str(error) or "cannot connect" in str(error):
            raise
        return True
    return False


def main(cluster: str) -> None:
    use_cluster(cluster)
    uses = {each: each for each in FUNCTIONS if not each.__name__.startswith("_")}
    uses |= callers(cluster)
    names = {function: names_in(function) for function in uses}
    needed = {name for each in uses if not is_optional(each) for name in names[each]}
    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch("ray.cluster_utils.Cluster", autospec=True))
        stack.enter_context(mock.patch("ray._raylet.Config", spec=True))  # not while Ray runs
        with mock.patch.object(guards.log, "debug") as fell_back:
            for use in uses.values():
                use()
        if ray.__version__.startswith(guards.NEWEST_RAY):
            fell_back.assert_not_called()
        logging.disable()
        for name in sorted(set().union(*names.values())):
            affected = [uses[function] for function in uses if name in names[function]]
            with hidden({name}):
                sys.stdout.write(name)
                refusals = [*map(is_refused, [*affected, join_again, lambda: use_cluster(cluster)])]
            sys.stdout.write(" refused\n" if any(refusals) else " works\n")
            assert name in needed or not any(refusals)


if __name__ == "__main__":
    main(sys.argv[1])
