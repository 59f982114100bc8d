"""A program that runs the `ray` command, and works in any folder. It does not import raycons.

`ray start --head` runs the Ray Client server with `python -m`, so a `types.py` in the current
folder kills that server, and with `--block` the whole node. Setting PYTHONSAFEPATH for all of Ray
would also change the programs that users' tasks start.
"""

from __future__ import annotations

import contextlib
import os
from typing import Any


def _main() -> None:
    from ray.scripts import scripts

    with contextlib.suppress(ImportError, AttributeError):  # as for an `optional` function
        _protect_client_server()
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


if __name__ == "__main__":
    _main()
