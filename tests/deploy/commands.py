"""Checks whether a command line in the documentation exists, with all its options.

The programs' own parsers check it; nothing is run.
"""

import re
import shlex

import click


def program(name: str) -> click.Command:
    if name == "raycons":
        from raycons.cli.main import cli

        return cli
    from ray.scripts.scripts import cli as ray

    return ray


def check(line: str) -> None:
    """Parse a line of `raycons` or `ray`, and the command that `ray job submit` is given.

    Raises click.UsageError for what does not exist.
    """
    words = [word for word in shlex.split(line, comments=True) if word not in ("&", "\\")]
    entrypoint: list[str] = []
    if words[:3] == ["ray", "job", "submit"]:
        after = words.index("--")
        words, entrypoint = [*words[: after + 1], "true"], words[after + 1 :]
    _parse(program(words[0]), words[0], words[1:], None)
    if entrypoint[:2] == ["python", "-m"]:
        del entrypoint[:2]
    if entrypoint and entrypoint[0] in ("raycons", "ray"):
        check(shlex.join(entrypoint))


def _parse(
    command: click.Command, name: str, words: list[str], parent: click.Context | None
) -> None:
    context = command.make_context(name, list(words), parent=parent)
    if isinstance(command, click.Group):
        rest = [*context._protected_args, *context.args]
        if command.invoke_without_command and not rest:
            return
        _, inner, left = command.resolve_command(context, rest)
        assert inner is not None
        _parse(inner, inner.name or "", left, context)


def mentioned(text: str) -> list[str]:
    """The command lines of `raycons` and `ray` in comments or code blocks, one a line."""
    return [
        line.strip()
        for line in re.findall(r"^[#$ ]*((?:raycons|ray) [a-z].*)$", text, re.MULTILINE)
    ]
