"""Hints for users who type the command names of other tools."""

import sys
from collections.abc import Iterable, Mapping
from typing import Any

import click


class AliasGroup(click.Group):
    """A group that accepts aliases for its commands, and says where to find commands it lacks.

    Args:
        aliases: from an accepted name to the command's own name, which the help lists.
        elsewhere: from an unknown name to the command line that does the same.
    """

    def __init__(
        self,
        *arguments: Any,
        aliases: Mapping[str, str] | None = None,
        elsewhere: Mapping[str, str] | None = None,
        **options: Any,
    ) -> None:
        super().__init__(*arguments, **options)
        self._aliases = aliases or {}
        self._elsewhere = elsewhere or {}

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """The command that the first of `args` names."""
        name, *rest = args
        if name in self._elsewhere:
            ctx.fail(f"No such command '{name}'. Use: {self._elsewhere[name]}")
        return super().resolve_command(ctx, [self._aliases.get(name, name), *rest])

    def sections(self, ctx: click.Context) -> Mapping[str, Iterable[str]]:
        """Return the names of the commands under each heading of the help."""
        return {"Commands": self.list_commands(ctx)}

    def summary(self, ctx: click.Context, name: str) -> str | None:
        """Return a command's line in the help; None if it is hidden."""
        command = self.get_command(ctx, name)
        return command.get_short_help_str(sys.maxsize) if command and not command.hidden else None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by section, and wrap the summaries that click would truncate."""
        width = max(map(len, self.list_commands(ctx)))
        for heading, names in self.sections(ctx).items():
            rows = [
                (name.ljust(width), summary)
                for name in names
                if (summary := self.summary(ctx, name)) is not None
            ]
            with formatter.section(heading):
                formatter.write_dl(rows)


class TextCommand(click.Command):
    """A command whose arguments are any text, even text that begins with a dash."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Fill `ctx`; if an argument looks like an option, explain how to pass it."""
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if error.possibilities:  # it is probably a mistyped option
                raise
            options, *names = self.collect_usage_pieces(ctx)
            raise click.UsageError(
                f"{error.format_message()} For text that begins with a dash, write:"
                f" {ctx.command_path} {options} -- {' '.join(names)}",
                ctx,
            ) from None
