"""Prints the code version of a job that mentions a module or an export of the imported release."""

import inspect
import json
import re
import sys
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

from raycons.runtime.user_code.fingerprint import fingerprint
from tests.compatibility.interface import MODULES

INTERFACE = Path(__file__).with_name("interface.txt")


def job_that_mentions(thing: Any) -> Any:
    return lambda unit: (unit, thing)


def code_versions() -> dict[str, str]:
    """By the paths that programs import."""
    exports = {*re.findall(r"\b(raycons[\w.]*):([a-zA-Z]\w*)", INTERFACE.read_text())}
    paths = {*MODULES, *map(":".join, exports)}
    paths |= {"raycons.features.kv", "raycons.runtime.member.actor"}  # see `released_names`
    things = {path: resolve_name(path) for path in paths}
    return {
        path: fingerprint(job_that_mentions(thing))
        for path, thing in things.items()
        if inspect.ismodule(thing) or callable(thing)
    }


if __name__ == "__main__":
    json.dump(code_versions(), sys.stdout)
