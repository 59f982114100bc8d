"""The `raycons` command, and its handling of errors.

Exit codes: 0 done; 1 refused, failed or disproved; 2 wrong usage; 130 interrupted. `raycons check`
also uses 2 for undecided, and 3 for bad input.
"""

import contextlib
import importlib
import io
import logging
import os
import re
import sys
import traceback
import warnings
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import click

from raycons.cli.catalog import COMMANDS, SECTIONS
from raycons.cli.hints import AliasGroup
from raycons.errors import BadArgument, RayconsError
from raycons.util.formatting import printable, printable_lines
from raycons.version import __version__

DEBUG_VARIABLE = "RAYCONS_DEBUG"

# Names that users type at this level, with the command that does it.
COMMAND_HINTS = {
    **{name: f"raycons kv {name}" for name in ("get", "put", "append", "delete", "range", "cas")},
    "set": "raycons kv put",
    "start": "raycons up",
    "stop": "raycons down",
    "list": "raycons clusters",
    "ls": "raycons clusters",
    "queues": "raycons queue",
    "jobs": "raycons job",
    "batch": "raycons job",
    "batches": "raycons job",
    "map": "raycons job",
    "help": "raycons --help",
}


class LazyGroup(AliasGroup):
    """A group whose commands are imported when they are first used."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The names, in the order in which users need them."""
        return list(COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """The command, or None if there is none of that name."""
        if cmd_name not in COMMANDS:
            return None
        module, attribute = COMMANDS[cmd_name].path.split(":")
        command = getattr(importlib.import_module(f"raycons.cli.{module}"), attribute)
        assert isinstance(command, click.Command)
        return command

    def sections(self, ctx: click.Context) -> Mapping[str, Iterable[str]]:
        return SECTIONS

    def summary(self, ctx: click.Context, name: str) -> str | None:
        return COMMANDS[name].summary


@click.group(
    cls=LazyGroup,
    elsewhere=COMMAND_HINTS,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__)
def cli() -> None:
    """Raft and Paxos as Ray actors: run them, break them and measure them, and build on them.

    Start with `raycons demo` or `raycons up`, on a laptop or a cluster. Commands connect to the Ray
    cluster at RAY_ADDRESS, or to the one on this host.
    """


def main(arguments: list[str] | None = None) -> None:
    """Run the command line and exit with its code."""
    keep_terminal_safe()
    code = run(arguments)
    try:
        leave_ray()
    except KeyboardInterrupt:
        code = 130
    except Exception as error:  # noqa: BLE001  the command itself has done its work
        click.echo(f"raycons: cannot disconnect from Ray: {explain(error)}", err=True)
    sys.exit(code)


class EscapingFormatter(logging.Formatter):
    """Log messages with escapes for control characters, which the data of clusters may contain."""

    def format(self, record: logging.LogRecord) -> str:
        return printable_lines(super().format(record))


def keep_terminal_safe() -> None:
    """Escape control characters in tracebacks and log messages of this process."""
    if logging.lastResort is not None:
        logging.lastResort.setFormatter(EscapingFormatter())

    def show(kind: type[BaseException], error: BaseException, trace: Any) -> None:
        text = "".join(traceback.format_exception(kind, error, trace))
        click.echo(printable_lines(text), err=True, nl=False)

    sys.excepthook = show


def leave_ray() -> None:
    """Close this process's connection to Ray; at the interpreter's exit Ray would wait 0.5 s."""
    if "ray" in sys.modules:
        import ray

        from raycons.runtime.cluster.ray_connection.connecting import is_head_lost
        from raycons.runtime.exit_hooks import skip_ray_shutdown

        if is_head_lost():
            skip_ray_shutdown()
        else:
            ray.shutdown()


def run(arguments: list[str] | None = None) -> int:
    """Run the command line; returns the exit code, after reporting errors on stderr."""
    debugging = os.environ.get(DEBUG_VARIABLE, "") not in ("", "0")
    try:
        with show_warnings_as_notes():
            code = cli.main(arguments, prog_name="raycons", standalone_mode=False)
    except click.exceptions.Exit as exit_:
        return exit_.exit_code
    except click.ClickException as error:
        message = io.StringIO()  # it repeats arguments
        error.show(message)
        click.echo(printable_lines(message.getvalue()), err=True, nl=False)
        return error.exit_code
    except click.Abort, KeyboardInterrupt:
        click.echo("raycons: interrupted", err=True)
        return 130
    except BrokenPipeError:
        # The reader of the output has ended, as `head` does.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except Exception as error:
        if debugging:
            raise
        click.echo(f"raycons: {explain(error)}", err=True)
        return 2 if isinstance(error, BadArgument) else 1
    return code if isinstance(code, int) else 0


@contextlib.contextmanager
def show_warnings_as_notes() -> Iterator[None]:
    """Show warnings of the API without the line of code that issued them."""
    usual = warnings.showwarning

    def show(message: Any, category: type[Warning], *place: Any, **more: Any) -> None:
        from raycons.cli.output import note

        if issubclass(category, UserWarning):
            note(rewrite_for_cli(str(message)))
        else:
            usual(message, category, *place, **more)

    with warnings.catch_warnings():
        warnings.showwarning = show
        yield


def explain(error: BaseException) -> str:
    """One line that says what went wrong, and what to do next if the error does not say so."""
    if isinstance(error, RayconsError):
        message = rewrite_for_cli(printable(" ".join(str(error).split())))
        return message or type(error).__name__
    if isinstance(error, ExceptionGroup):
        return explain(error.exceptions[0])
    return (
        f"unexpected {type(error).__name__}: {printable(' '.join(str(error).split()))} "
        f"(set {DEBUG_VARIABLE}=1 for the traceback)"
    )


# What errors advise to call, and the command that does it.
_ADVICE = (
    (r"call ray\.init\(address=\.\.\.\), or raycons\.start\(\.\.\.\)", "run `raycons up`"),
    (r"raycons\.start\('([^']*)'\)", r"`raycons up --name \1`"),
    (r"\bstart\(path=\.\.\.\)", "`raycons up --path ...`"),
    (r"\betcd=False", "--no-etcd"),
    (r"\betcd=PORT", "--etcd PORT"),
    (r"\b(machines|path|timeout)=(?=['\d-])", r"--\1 "),
    (r"\b(machines|path|timeout)=", r"--\1"),
)


def rewrite_for_cli(message: str) -> str:
    """A message of the API whose advice can be followed at a terminal.

    >>> rewrite_for_cli("no cluster 'a' runs; raycons.start('a') creates it")
    "no cluster 'a' runs; `raycons up --name a` creates it"
    >>> rewrite_for_cli("start it with path='/data', or without path=, or use another name")
    "start it with --path '/data', or without --path, or use another name"
    """
    for call, command in _ADVICE:
        message = re.sub(call, command, message)
    return message


if __name__ == "__main__":
    main()
