"""Runs Ray jobs on hosts where only Ray is installed.

A job gets its packages from the runtime environment with which it is submitted. If a job has none,
as with `ray job submit --working-dir . -- python -m raycons ...`, it submits the same command again
as a second job with the packages, shows that job's log, and ends with its exit code.

This module may import only Ray and Ray's own dependencies.
"""

import asyncio
import json
import os
import re
import shlex
import signal
import sys
from importlib.metadata import PackageNotFoundError, version
from importlib.util import find_spec
from pathlib import Path
from typing import Any

JOB_CONFIG_VARIABLE = "RAY_JOB_CONFIG_JSON_ENV_VAR"  # Ray sets it for the command of a job
PACKAGE = Path(__file__).parents[3]
RUNTIME_ENV = PACKAGE / "runtime-env.yaml"


def runtime_env() -> dict[str, Any]:
    """The `runtime_env` with the packages that raycons needs."""
    import yaml

    environment: dict[str, Any] = yaml.safe_load(RUNTIME_ENV.read_text())
    return environment


def with_raycons() -> dict[str, Any]:
    """The `runtime_env` with those packages and the installed raycons."""
    return runtime_env() | {"py_modules": [str(PACKAGE)], "excludes": ["__pycache__"]}


def job_command(*arguments: str) -> str:
    """The command of a job that runs raycons."""
    return shlex.join(("python", "-m", "raycons", *arguments))


def in_bare_job() -> bool:
    """Whether this process is a job's command and lacks packages.

    If even Ray is missing, it exits with a message that says what to do.
    """
    if JOB_CONFIG_VARIABLE not in os.environ:
        return False
    if find_spec("ray") is None:
        sys.exit(
            "raycons: this Ray job's `python` is not the one that runs Ray: put that first on the "
            "PATH of `ray start`, or submit the Ray job with --runtime-env "
            "raycons/runtime-env.yaml"
        )
    try:
        for requirement in runtime_env()["pip"]:
            version(re.split("[<>=]", requirement)[0])
    except PackageNotFoundError:
        return True
    return False


def resubmitted_job_id(job: str) -> str:
    """The id of the job that `resubmit` submits if `job` lacks packages."""
    return f"{job}-with-packages"


def resubmit(arguments: list[str]) -> int:
    """Run `raycons ARGUMENTS` in this directory as a job with its packages; returns the exit code.

    Stopping the job of this process also stops the new one.
    """
    import click
    from ray.job_submission import JobStatus, JobSubmissionClient

    client = JobSubmissionClient()  # of the cluster that runs this job
    job = client.submit_job(
        entrypoint=job_command(*arguments),
        runtime_env=runtime_env() | {"working_dir": "."},
        submission_id=resubmitted_job_id(
            json.loads(os.environ[JOB_CONFIG_VARIABLE])["metadata"]["job_submission_id"]
        ),
    )
    signal.signal(signal.SIGTERM, lambda *_: client.stop_job(job))
    click.echo(
        f"raycons: this host has only Ray; {job} installs the missing packages and runs the command"
    )

    async def show() -> None:
        async for lines in client.tail_job_logs(job):
            click.echo(lines, nl=False)

    asyncio.run(show())
    return 0 if client.get_job_status(job) == JobStatus.SUCCEEDED else 1
