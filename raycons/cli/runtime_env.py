"""`raycons runtime-env`: the runtime environment for a user's own Ray job."""

import click

from raycons.cli.output import Format, emit, fields
from raycons.lab.bench.suite.bare_hosts import with_raycons

PANDAS = "pandas>=2.3.3"  # for the tables of experiments and sweeps


@click.command()
@click.option("--format", "form", type=click.Choice(["table", "json"]), default="json")
def command(form: Format) -> None:
    """Print the runtime environment for a Ray job.

    The Ray job gets this installation of raycons, its dependencies and pandas. Example: ray job
    submit --working-dir . --runtime-env-json "$(raycons runtime-env)" -- python job.py
    """
    environment = with_raycons()
    environment["pip"].append(PANDAS)
    emit(environment, form, lambda: fields(environment))
