"""Starts another Python that finds the same modules as this one.

`python -m` and `python -c` put the current folder first on the path, and Ray does the same with
the driver's folder in a running worker. A child that begins with such a path takes a user's
`types.py` for the standard library's.
"""

import contextlib
import os
import sys
from collections.abc import Mapping

from raycons.runtime.system.own import with_variables

PYTHON = (sys.executable, "-P")  # without the current folder on its path


def with_path(environment: Mapping[str, str], *more: str) -> dict[str, str]:
    """An environment in which `PYTHON` has this process's path, with the standard library first.

    The environment's own PYTHONPATH follows, and then `more`.
    """
    library = os.path.dirname(contextlib.__file__)
    own = [folder or os.curdir for folder in sys.path]
    given = filter(None, environment.get("PYTHONPATH", "").split(os.pathsep))
    folders = (library, os.path.join(library, "lib-dynload"), *own, *given, *more)
    return {**environment, "PYTHONPATH": os.pathsep.join(dict.fromkeys(folders))}


def safe_spawning() -> contextlib.AbstractContextManager[None]:
    """The same for the processes that `multiprocessing` starts in the block, with `python -c`."""
    path = with_path(os.environ)["PYTHONPATH"]
    return with_variables({"PYTHONPATH": path, "PYTHONSAFEPATH": "1"})
