"""Executes the notebooks in place: `make notebooks`, or `python -m tests.notebooks.refresh 04`."""

import os
import shutil
import sys
from unittest import mock

import nbformat

from tests.environment import new_home, suite_environment
from tests.notebooks.execution import NOTEBOOKS, cleaned, execute


def main(numbers: list[str]) -> None:
    """Refresh the notebooks whose names begin so; all without any."""
    for path in NOTEBOOKS:
        if path.name.startswith(tuple(numbers) or ""):
            print(path.name, flush=True)  # noqa: T201
            home = new_home()
            try:
                with mock.patch.dict(os.environ, suite_environment(home, os.environ), clear=True):
                    nbformat.write(cleaned(execute(path, home)), path)
            finally:
                shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    main(sys.argv[1:])
