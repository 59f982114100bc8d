"""Loads the plugins of the test suite, unless pytest is given only paths in `benchmarks/`.

Benchmarks then measure, on the user's disk, and need only raycons and pytest-benchmark. As part of
the test suite, each runs once without being timed.

A `pytest.ini` in that folder would not do: pytest overlooks it if the file after
`--benchmark-json` already exists.
"""

from importlib import import_module
from pathlib import Path

import pytest

BENCHMARKS = Path(__file__).resolve().with_name("benchmarks")
PLUGINS = ("tests.environment", "tests.kinds", "tests.scheduling", "tests.budget", "tests.hangs")


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    """This hook runs before pytest imports any other conftest, and with it Ray."""
    config = pluginmanager.get_plugin("pytestconfig")
    assert isinstance(config, pytest.Config)
    paths = [Path(each).resolve() for each in config.known_args_namespace.file_or_dir]
    if all(path.is_relative_to(BENCHMARKS) for path in paths or [Path.cwd()]):
        if not pluginmanager.has_plugin("timeout"):
            parser.addini("timeout", "ignored without pytest-timeout")
        return
    for name in PLUGINS:
        pluginmanager.import_plugin(name)
    import_module("tests.environment").isolate(config)  # too late for its own hook


def pytest_configure(config: pytest.Config) -> None:
    """Time no benchmark in the test suite."""
    if config.pluginmanager.has_plugin("tests.kinds"):
        config.option.benchmark_disable = True
