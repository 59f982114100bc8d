"""Each list in the documentation has all that the code has, and nothing else."""

import ast
import posixpath
import re
import tomllib
from collections.abc import Iterator
from fnmatch import fnmatch

import click
import pytest

import raycons
from raycons import errors
from raycons.cli.main import cli
from raycons.lab.chaos import kinds
from raycons.runtime.state_machines.contract import VERSION
from raycons.runtime.state_machines.kv import formats
from raycons.runtime.transport.contract import SUPPORTED_VERSIONS
from raycons.selftest.chaos import transactions
from raycons.verify.models import BUILT_IN

from .pages import PAGES, ROOT, compare, names, prose, quoted, read, rows, section

PROJECT = tomllib.loads(read("pyproject.toml"))
MODULES = [path.as_posix() for top in ("raycons", "tests") for path in (ROOT / top).rglob("*.py")]
CONTRIBUTING = "CONTRIBUTING.md"
CONTENTS = "docs/index.md"
FORMATS = "docs/internals/formats.md"
COMMAND_LINE = "docs/reference/command-line.md"
VERIFICATION = "docs/internals/verification.md"


def test_a_list_that_differs_names_its_page_and_the_difference() -> None:
    listed = names("| tool | use |\n|---|---|\n| `a`, `b --x` | `c` |\n", "tool")
    compare("page.md", listed, ["a", "b"])
    with pytest.raises(AssertionError, match=r"mend page.md: add \['c'\]; remove \['a'\]"):
        compare("page.md", listed, ["b", "c"])


# --- the front door -------------------------------------------------------------------------------


def test_the_contents_list_every_page() -> None:
    links = [link.rpartition("(")[2][:-1] for link, _ in rows(read(CONTENTS), "page")]
    listed = [posixpath.normpath(f"docs/{link}") for link in links]
    compare(f"the tables in {CONTENTS}", listed, set(PAGES) - {"README.md", CONTENTS})


def test_the_version_is_the_same_everywhere() -> None:
    version = raycons.__version__
    assert PROJECT["project"]["version"] == version
    assert re.findall(r"^## (\d.*)", read("CHANGELOG.md"), re.MULTILINE)[0] == version
    images = "".join(path.read_text() for path in (ROOT / "deploy" / "kuberay").iterdir())
    compare("the images in deploy/kuberay", re.findall(r"raycons:([\d.]+)", images), [version])


def test_the_exceptions_are_listed() -> None:
    real = [name for name, value in vars(errors).items() if is_error(value) and name[0] != "_"]
    page = "docs/reference/errors.md"
    listed = {"RayconsError", *names(read(page), "exception")} - {"ValueError"}
    compare(f"the tables in {page}", listed, real)


def is_error(value: object) -> bool:
    return isinstance(value, type) and issubclass(value, errors.RayconsError)


@pytest.mark.parametrize("page", PAGES)
def test_the_python_files_that_a_page_names_exist(page: str) -> None:
    """A path may begin at any folder of the package or the tests, as `client/core.py` does."""
    missing = [
        path
        for path in re.findall(r"`(\w+/[\w/]+\.py)`", read(page))
        if not (ROOT / path).exists() and not any(file.endswith(f"/{path}") for file in MODULES)
    ]
    assert not missing, f"mend {page}"


# --- the command line -----------------------------------------------------------------------------


def subcommands(command: click.Command) -> dict[str, click.Command]:
    if not isinstance(command, click.Group):
        return {}
    context = click.Context(command)
    return {name: command.get_command(context, name) for name in command.list_commands(context)}


def runnable(group: click.Command) -> Iterator[tuple[str, click.Command]]:
    """All commands below the group that do something, each with its words."""
    for name, command in subcommands(group).items():
        if not isinstance(command, click.Group) or command.invoke_without_command:
            yield name, command
        yield from ((f"{name} {words}", inner) for words, inner in runnable(command))


def test_the_commands_are_listed() -> None:
    compare(f"the table in {COMMAND_LINE}", names(read(COMMAND_LINE), "command"), subcommands(cli))


def test_the_row_of_a_group_lists_its_commands() -> None:
    groups = subcommands(cli)
    for first, description in rows(read(COMMAND_LINE), "command"):
        name, *others = quoted(first)
        if not others and (real := subcommands(groups[name])):
            listed = [word for word in quoted(description) if re.fullmatch(r"\w[\w-]*", word)]
            compare(f"the row of `{name}` in {COMMAND_LINE}", listed, real)


def test_the_commands_without_a_format_are_listed() -> None:
    claim = r"Every command takes `--format table\|json`, except (.*?)\."
    found = re.search(claim, prose(read(COMMAND_LINE)))
    assert found, f"{COMMAND_LINE} no longer says which commands take --format"
    without = [
        words
        for words, command in runnable(cli)
        if not any("--format" in parameter.opts for parameter in command.params)
    ]
    listed = [words for words in quoted(found[1]) if " -- " not in words]  # not a whole command
    compare(f"'Output' in {COMMAND_LINE}", listed, without)


def test_the_benches_are_listed() -> None:
    benches = subcommands(subcommands(cli)["bench"])
    listed = names(read("docs/guides/benchmarks.md"), "command")
    compare("the table in docs/guides/benchmarks.md", listed, benches)


def test_the_faults_of_the_failover_bench_are_listed() -> None:
    failover = subcommands(subcommands(cli)["bench"])["failover"]
    [option] = [each for each in failover.params if "--fault" in each.opts]
    sentence = prose(read("docs/guides/benchmarks.md")).partition("faults for `failover` are")[2]
    listed = quoted(sentence.partition(". ")[0])
    compare("'faults for `failover`' in docs/guides/benchmarks.md", listed, option.type.choices)


# --- the structure --------------------------------------------------------------------------------


def test_the_layers_are_listed_in_their_order() -> None:
    contracts = PROJECT["tool"]["importlinter"]["contracts"]
    [layers] = [each["layers"] for each in contracts if each.get("containers") == ["raycons"]]
    depth = {name: at for at, layer in enumerate(layers) for name in re.findall(r"[\w.]+", layer)}
    del depth["__main__"]
    listed = [name for row in rows(read(CONTRIBUTING), "package") for name in quoted(row[0])]
    compare(f"'The layers' in {CONTRIBUTING}", listed, depth)
    assert listed == sorted(listed, key=depth.get), f"reorder 'The layers' in {CONTRIBUTING}"


def test_the_formats_of_commands_are_listed() -> None:
    real = [str(number) for number in range(1, VERSION + 1)]
    compare(f"the table in {FORMATS}", (row[0] for row in rows(read(FORMATS), "format")), real)
    in_docstring = re.findall(r"^ +format (\d+) ", formats.__doc__, re.MULTILINE)
    compare("the docstring of raycons/runtime/state_machines/kv/formats.py", in_docstring, real)


def test_connections_have_one_version_as_long_as_the_page_says_so() -> None:
    said = "Today connections have one version" in prose(read(FORMATS))
    assert said == (SUPPORTED_VERSIONS.oldest == SUPPORTED_VERSIONS.newest), f"mend {FORMATS}"


def test_the_dependencies_are_listed() -> None:
    listed = [
        name.split()[0]
        for first, _ in rows(read("docs/internals/architecture.md"), "dependency")
        if "(optional)" not in first
        for name in first.split(",")
    ]
    real = [re.split(r"[^\w-]", each)[0] for each in PROJECT["project"]["dependencies"]]
    compare("'Dependencies' in docs/internals/architecture.md", listed, real)


# --- verification ---------------------------------------------------------------------------------


def test_the_models_of_the_checker_are_listed() -> None:
    compare(
        "the models in docs/guides/histories.md",
        names(read("docs/guides/histories.md"), "model"),
        BUILT_IN,
    )


def test_the_faults_of_chaos_are_listed() -> None:
    for heading, real in (
        ("A real cluster under faults", kinds.KINDS),
        ("Transactions under faults", transactions.KINDS),
    ):
        listed = names(section(VERIFICATION, heading), "fault")
        compare(f"the faults of {heading!r} in {VERIFICATION}", listed, real)


def test_the_docstring_of_each_package_names_its_files() -> None:
    """A name begins a line, or is in a list that does; `multipaxos_*` stands for several."""
    missing = []
    for head in (ROOT / "raycons").glob("*/**/__init__.py"):
        text = ast.get_docstring(ast.parse(head.read_text())) or ""
        lists = re.findall(r"(?m)^ *([\w*]+/?(?:, \w+)*) ", text)
        listed = [name.rstrip("/") for each in lists for name in each.split(", ")]
        folders = (each.parent for each in head.parent.glob("*/__init__.py"))
        missing += [
            part.relative_to(ROOT).as_posix()
            for part in (*head.parent.glob("[!_]*.py"), *folders)
            if not any(fnmatch(part.stem, name) for name in listed)
        ]
    assert not missing, "name each in the docstring of its folder's __init__.py"
