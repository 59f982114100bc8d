"""Units run with the options of their function, in the runtime environment of their program."""

import json
import pickle
from typing import Any

from raycons.features.jobs.maps.running.ray_options import RayOptions, without_credentials
from raycons.features.jobs.maps.storage.spec import BatchSpec

JOB = {"pip": ["torch"], "env_vars": {"A": "1"}, "working_dir": "gcs://files.zip"}
OWN = {"num_gpus": 1, "runtime_env": {"env_vars": {"B": "2"}}}


def described(job: object) -> BatchSpec:
    return BatchSpec("a", 1, options=pickle.dumps(OWN), environment=json.dumps(job).encode())


def environment(options: RayOptions, job: object) -> dict[str, Any]:
    """That of the tasks, without raycons' own variables."""
    made = options.of(described(job))
    assert made["num_gpus"] == 1
    variables = made["runtime_env"]["env_vars"]
    kept = {name: value for name, value in variables.items() if not name.startswith("RAY")}
    return {**made["runtime_env"], "env_vars": kept}


def test_units_get_the_files_of_their_job() -> None:
    options = RayOptions(inherited=b"")
    both = {"pip": ["torch"], "env_vars": {"A": "1", "B": "2"}}
    assert environment(options, JOB) == JOB | both
    next_job = JOB | {"working_dir": "gcs://other.zip"}
    assert environment(options, next_job) == next_job | both


def test_workers_inherit_the_credentials_that_an_archive_must_not_get() -> None:
    secrets = ["AWS_SECRET_ACCESS_KEY", "AZURE_STORAGE_ACCOUNT_KEY", "GOOGLE_SERVICE_ACCOUNT"]
    secrets.append("RAY_AUTH_TOKEN")  # or a reader of the archive could run code
    variables = {"AWS_REGION": "here", **dict.fromkeys(secrets, "hush")}
    job = json.dumps({"env_vars": variables}).encode()
    stored = without_credentials(job)
    assert b"hush" not in stored and b"here" in stored
    made = RayOptions(inherited=job).of(BatchSpec("a", 1, environment=stored))["runtime_env"]
    assert made.keys() <= {"env_vars", "py_modules", "pip"}
    assert made["env_vars"]["RAYCONS_INHERITED"] == "[]"  # a worker drops none of them
