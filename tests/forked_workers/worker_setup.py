"""Spares a worker the second `import ray` with which Ray applies a `runtime_env`."""

import json
import os
import sys

CONTEXT = "--serialized-runtime-env-context="
LANGUAGE = "--language=PYTHON"


def set_variables() -> None:
    """Become the worker if it needs only variables with plain values; else leave it to Ray."""
    given = [each for each in sys.argv if each.startswith(CONTEXT)]
    if len(given) != 1 or LANGUAGE not in sys.argv:
        return
    context = json.loads(given[0].removeprefix(CONTEXT))
    variables = context.pop("env_vars", None) or {}
    python = context.pop("py_executable", None) or sys.executable
    if python != sys.executable or any(context.values()) or "$" in "".join(variables.values()):
        return
    arguments = [each for each in sys.argv[1:] if each not in (*given, LANGUAGE)]
    os.execve(python, [python, *arguments], os.environ | variables)
