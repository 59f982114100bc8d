"""Finds the files and modules that docstrings and comments name, but that don't exist.

A path may begin at any folder, as `client/core.py` and `member.storage.state_view` do.
"""

import ast
import functools
import re
from collections.abc import Iterator

import raycons

from .pages import ROOT

_FILE = re.compile(r"(?<![\w/.~-])(?:[\w-]+/)+[\w-]+\.(?:py|md)\b|(?<=`)[a-z]\w*\.py(?=`)")
_OF_USERS = {"types.py"}
_DOTTED = re.compile(r"`([a-z_]\w*(?:\.\w+)+)`")
_DOCUMENTED = (ast.Module, ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)


def broken(source: str) -> Iterator[str]:
    """The paths in this source's docstrings and comments that lead nowhere."""
    nodes = (node for node in ast.walk(ast.parse(source)) if isinstance(node, _DOCUMENTED))
    docstrings = (ast.get_docstring(node, clean=False) or "" for node in nodes)
    text = "\n".join([*docstrings, *re.findall(r"(?:^|  )# .*", source, re.MULTILINE)])
    yield from (path for path in {*_FILE.findall(text)} - _OF_USERS if path not in _paths())
    yield from (name for name in _DOTTED.findall(text) if _is_broken(name.split(".")))


@functools.cache
def _paths() -> dict[str, list[str]]:
    """Each ending of a path in the repository, with the whole paths that end so."""
    found: dict[str, list[str]] = {}
    for top in ("raycons", "benchmarks", "docs", "examples", "tests", "tools"):
        for path in (ROOT / top, *(ROOT / top).rglob("*")):
            if path.suffix in (".py", ".md") or (path / "__init__.py").exists():
                parts = path.relative_to(ROOT).parts
                for start in range(len(parts)):
                    found.setdefault("/".join(parts[start:]), []).append(str(path))
    return found


def _is_broken(parts: list[str]) -> bool:
    """Whether a dotted name begins in one of our packages, and then leaves the files that exist."""
    if parts[0] == "raycons" and parts[1] in raycons.__all__:
        return False
    # With two parts, `cluster.map` or `kv.put` is more likely a variable and its method.
    if parts[0] not in _paths() or (len(parts) == 2 and parts[0] != "raycons"):
        return False
    for length in range(len(parts), 0, -1):
        path = "/".join(parts[:length])
        files = [*_paths().get(f"{path}.py", ()), *_paths().get(f"{path}/__init__.py", ())]
        if files and (length == len(parts) or any(_defines(it, parts[length]) for it in files)):
            return False
    return True


def _defines(file: str, name: str) -> bool:
    """Whether the module defines, imports or exports this name."""
    code = re.sub(r'(?s)""".*?"""', "", (ROOT / file).read_text())
    return re.search(rf"(?<![\w.]){name}\b(?!\.)", code) is not None
