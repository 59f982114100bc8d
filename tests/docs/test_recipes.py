"""The files and names in the recipes of CONTRIBUTING.md exist.

A recipe writes "`name` in `file`" for what the file defines, also "`one` and `other` in `file`".
"""

import ast
import re

import pytest

from .pages import ROOT, prose, quoted, read, section

PAGE = "CONTRIBUTING.md"
RECIPES = dict(
    recipe.split("\n", 1) for recipe in section(PAGE, "Recipes").split("\n### ")[1:]
)  # by heading
PATH = re.compile(r"\b(?:raycons|tests|docs)/[\w/.-]*\w")
PLACED = re.compile(r"((?:`[\w.]+`(?:,| and) )*`[\w.]+`) in `([\w/]+\.py)`")


def defined(body: list[ast.stmt]) -> set[str]:
    """The functions, classes and variables of a module; methods as `Class.method`."""
    found: set[str] = set()
    for node in body:
        match node:
            case ast.ClassDef(name=name):
                found |= {name, *(f"{name}.{inner}" for inner in defined(node.body))}
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                found.add(name)
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                found.add(name)
    return found


@pytest.mark.parametrize("heading", RECIPES)
def test_the_files_of_a_recipe_exist(heading: str) -> None:
    missing = [path for path in PATH.findall(RECIPES[heading]) if not (ROOT / path).exists()]
    assert not missing, f"mend {heading!r} in {PAGE}"


@pytest.mark.parametrize("heading", RECIPES)
def test_the_names_of_a_recipe_are_defined_where_it_says(heading: str) -> None:
    placed = PLACED.findall(prose(RECIPES[heading]))
    assert placed
    missing = [
        f"{name} in {path}"
        for listed, path in placed
        for name in quoted(listed)
        if name not in defined(ast.parse(read(path)).body)
    ]
    assert not missing, f"mend {heading!r} in {PAGE}"


@pytest.mark.parametrize("heading", RECIPES)
def test_the_other_names_of_a_recipe_occur_in_its_files(heading: str) -> None:
    files = [path for path in PATH.findall(RECIPES[heading]) if path.endswith(".py")]
    words = set(re.findall(r"\w+", "\n".join(map(read, files))))
    missing = [
        name for name in quoted(RECIPES[heading]) if name.isidentifier() and name not in words
    ]
    assert not missing, f"mend {heading!r} in {PAGE}"
