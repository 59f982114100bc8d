"""Starts Ray without the services that a test has not asked for.

Even without a dashboard, Ray starts the dashboard's server, an agent on each node, an autoscaler
and often a server for Ray Client. Each imports Ray, and together they cost more than a cluster
of forked members. Setting the environment variable ALL_RAY_SERVICES keeps them.
"""

import os
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType

DEFAULT_CLIENT_PORT = 10001  # tests of Ray Client choose a free one
# The raylet requires an agent. This one exits with it, when its standard input closes.
IDLE_AGENT = "--dashboard_agent_command=/bin/sh -c cat"


class NodeLoader(SourceFileLoader):
    """Patches Ray's `Node` when a program imports it. Many programs never do."""

    @classmethod
    def find_spec(cls, name: str, path: list[str] | None, _: object = None) -> ModuleSpec | None:
        if name != "ray._private.node" or not (spec := PathFinder.find_spec(name, path)):
            return None
        spec.loader = cls(name, spec.origin)
        return spec

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        _patch(module.Node)


def _patch(node_class: type) -> None:
    start_head, start_raylet = node_class.start_head_processes, node_class.start_raylet

    def start_minimal_head(node: object) -> None:
        options = node._ray_params
        if "ALL_RAY_SERVICES" not in os.environ:
            if options.include_dashboard is False:
                node.start_api_server = lambda **_: None
            options.no_monitor = options.no_monitor or not options.autoscaling_config
            if options.ray_client_server_port == DEFAULT_CLIENT_PORT:
                options.ray_client_server_port = None
        start_head(node)

    def start_minimal_raylet(node: object, *arguments: object) -> None:
        if node.webui_url is not None:  # the dashboard's server runs, and needs its agents
            return start_raylet(node, *arguments)
        from unittest import mock

        import ray

        # The raylet waits for the agent's ports. A minimal installation of Ray also reports -1.
        for port in ("DASHBOARD_AGENT_LISTEN", "METRICS_AGENT", "METRICS_EXPORT"):
            name = getattr(ray._raylet, f"{port}_PORT_NAME")
            ray._raylet.persist_port(node.get_session_dir_path(), node.node_id, name, -1)
        start = ray._private.services.start_ray_process

        def without_agent(command: list[str], *arguments: object, **named: object) -> object:
            return start([*command, IDLE_AGENT], *arguments, **named)  # the last flag counts

        with (
            mock.patch("ray._private.services.start_ray_process", without_agent),
            mock.patch("ray._private.utils.get_dashboard_dependency_error"),  # slow imports
        ):
            return start_raylet(node, *arguments)

    node_class.start_head_processes = start_minimal_head
    node_class.start_raylet = start_minimal_raylet
