"""A program that runs the `ray` command, and works in any folder. It does not import raycons.

`ray start --head` runs the Ray Client server with `python -m`, so a `types.py` in the current
folder kills that server, and with `--block` the whole node. Setting PYTHONSAFEPATH for all of Ray
would also change the programs that users' tasks start.

Every head node starts Ray's API server, even without a dashboard. That server asks the metadata
services of three clouds where it runs, even with usage statistics off. Ray's only switch is a file
in the user's home directory. So this program also runs that server, with the lookup disabled.
"""

import contextlib
import os
import runpy
import sys
from collections.abc import Callable
from typing import Any

_API_SERVER = "--run-api-server"  # followed by Ray's script and its arguments


def _main() -> None:
    from ray.scripts import scripts

    with contextlib.suppress(ImportError, AttributeError):  # as for an `optional` function
        _protect_client_server()
    with contextlib.suppress(ImportError, AttributeError):
        _wrap_api_server()
    scripts.main()


def _protect_client_server() -> None:
    """Give the server the current folder after the standard library, instead of before it."""
    from ray._private import services

    start = services.start_ray_client_server

    def start_safely(*arguments: Any, **named: Any) -> Any:
        former = dict(os.environ)
        folders = former.get("PYTHONPATH"), os.path.dirname(contextlib.__file__), os.curdir
        os.environ.update(PYTHONSAFEPATH="1", PYTHONPATH=os.pathsep.join(filter(None, folders)))
        try:
            return start(*arguments, **named)
        finally:
            del os.environ["PYTHONSAFEPATH"], os.environ["PYTHONPATH"]
            os.environ.update(former)

    services.start_ray_client_server = start_safely


def _wrap_api_server() -> Callable[[], None]:
    """Make Ray start its API server through this program. Returns a function that undoes this."""
    from ray._private import services

    start = services.start_ray_process

    def start_wrapped(command: list[str], *arguments: Any, **named: Any) -> Any:
        for at, word in enumerate(command):
            if word.endswith("/dashboard/dashboard.py"):
                command = [command[0], "-P", *command[1:at], __file__, _API_SERVER, *command[at:]]
                break
        return start(command, *arguments, **named)

    services.start_ray_process = start_wrapped
    return lambda: setattr(services, "start_ray_process", start)


def _run_api_server() -> None:
    with contextlib.suppress(ImportError):
        from ray._common.usage import usage_lib

        usage_lib.get_cloud_from_metadata_requests = lambda: "unknown"
    del sys.argv[:2]
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    if sys.argv[1:2] == [_API_SERVER]:
        _run_api_server()
    else:
        _main()
