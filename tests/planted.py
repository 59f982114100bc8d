"""Shows that a test can fail, by planting a bug in the shipped code."""

from collections.abc import Callable
from typing import Any

import pytest

from raycons.selftest.mutants.patch import Patch


def assert_found(function: Any, old: str, new: str, test: Callable[[], None]) -> None:
    """Assert that `test` fails if `new` replaces `old` in the source of `function`."""
    with Patch() as patch:
        patch.edit(function, old, new)
        with pytest.raises((AssertionError, pytest.fail.Exception)):
            test()
