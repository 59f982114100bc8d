"""`raycons check`: whether a recorded history is linearizable."""

import importlib
import importlib.util
import sys
import time
from pathlib import Path
from traceback import walk_tb
from typing import Any

import click

from raycons.cli.options import number_option, path_option
from raycons.cli.output import (
    Format,
    check_directory,
    fields,
    format_option,
    json_line,
    note,
    stdout,
)
from raycons.errors import BadArgument, BadHistory
from raycons.util.formatting import printable
from raycons.verify import Model, Verdict, check, read_history
from raycons.verify.explanation import explain
from raycons.verify.models import BUILT_IN
from raycons.verify.picture import check_name, draw

EXIT_CODES = {"linearizable": 0, "not linearizable": 1, "undecided": 2}
BAD_INPUT = 3
STDIN = Path("/dev/stdin")


@click.command(name="check")
@click.argument("history", type=click.Path(path_type=Path))
@click.option(
    "--model",
    "model_name",
    default="kv",
    show_default=True,
    metavar="NAME",
    help=f"{', '.join(BUILT_IN)}; or a class of your own: FILE.py:Class, package.module:Class.",
)
@number_option("--timeout", 60.0, "Give up without a verdict after this many seconds.")
@path_option(
    "--picture", help="Write a chart of the violation to this .svg, .png, .pdf or .html file."
)
@format_option
@click.pass_context
def command(
    context: click.Context,
    history: Path,
    model_name: str,
    timeout: float,
    picture: Path | None,
    form: Format,
) -> None:
    """Check whether a recorded history is linearizable.

    HISTORY contains one JSON object per line (see docs/guides/histories.md). Use "-" for stdin.

    The exit code is 0 if it is linearizable; 1 if it is not, in which case the violation is
    explained; 2 if the check timed out; and 3 if the history is empty, a line is invalid, or the
    model raised an exception.
    """
    if picture is not None:
        check_name(picture)
        check_directory(picture)
    model = model_named(model_name)
    begin = time.monotonic()
    try:
        source = STDIN if history == Path("-") else history
        operations = read_history(source, model.operations, model.objection)
        if not operations:
            raise BadHistory(
                "it has no operations, so nothing was checked; its export may have failed"
            )
        verdict = check(operations, model, timeout=timeout)
    except BadHistory as error:
        click.echo(printable(f"raycons: {history}: {error}"), err=True)
        context.exit(BAD_INPUT)
    except Exception as error:
        if not is_model_error(error, model):
            raise
        reason = f"the model {model_name} cannot process this history: {error!r}"
        click.echo(printable(f"raycons: {reason}"), err=True)
        context.exit(BAD_INPUT)
    _show(verdict, time.monotonic() - begin, form)
    if picture is not None and verdict.violation is not None:
        draw(verdict.violation, picture)
        note(f"chart written to {picture}")
    context.exit(EXIT_CODES[verdict.answer])


def model_named(name: str) -> Model:
    """The model with that name; raises BadArgument if there is none."""
    if name in BUILT_IN:
        return BUILT_IN[name]()
    module_name, colon, attribute = name.rpartition(":")
    if not colon:
        raise BadArgument(
            f"unknown model {name!r}; choose from {', '.join(BUILT_IN)}, or use FILE.py:Class for "
            "your own"
        )
    try:
        made = getattr(_load_module(module_name), attribute)()
    except Exception as error:
        raise BadArgument(f"the model {name} cannot be loaded: {error}") from error
    if not isinstance(made, Model):
        raise BadArgument(f"{name} is not a raycons.verify.Model")
    return made


def is_model_error(error: Exception, model: Model) -> bool:
    """Whether the model's code raised it, or has a state that the search cannot store.

    Any other exception is an error of the checker.
    """
    modules = (sys.modules.get(kind.__module__) for kind in type(model).__mro__)
    files = {getattr(module, "__file__", None) for module in modules}
    raised_in = {frame.f_code.co_filename for frame, _ in walk_tb(error.__traceback__)}
    return isinstance(error, BadArgument) or not files.isdisjoint(raised_in)


def _load_module(name: str) -> Any:
    if not name.endswith(".py"):
        return importlib.import_module(name)
    spec = importlib.util.spec_from_file_location(Path(name).stem, name)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module  # dataclasses look for it there
    spec.loader.exec_module(module)
    return module


def _show(verdict: Verdict, seconds: float, form: Format) -> None:
    report = {
        "verdict": verdict.answer,
        "operations": verdict.operations,
        "objects": verdict.objects,
        "undecided_objects": verdict.undecided,
        "seconds": round(seconds, 3),
    }
    if form == "json":
        click.echo(json_line(report | {"violation": _violation(verdict)}))
        return
    stdout.print(fields(report))
    if verdict.violation is not None:
        stdout.print()
        for line in explain(verdict.violation):
            stdout.print(line, style="bold red" if line.endswith("<- impossible") else None)


def _violation(verdict: Verdict) -> dict[str, Any] | None:
    shown = verdict.violation
    if shown is None:
        return None
    return {
        "key": shown.key,
        "operations": shown.operations,
        "impossible": shown.impossible,
        "before": shown.start,
        "begins_later": shown.is_cut,
        "explained": [{"operation": one.op, "state": one.state} for one in shown.explained],
        "dead_ends": [{"operation": one.op, "reason": one.reason} for one in shown.dead_ends],
        "findings": [{"operation": one.op, "text": one.text} for one in shown.findings],
        "story": explain(shown),
    }
