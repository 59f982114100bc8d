"""Units run with the options of their function, in the runtime environment of their program."""

from __future__ import annotations

import json
import pickle

from raycons.batches.description import Description
from raycons.cluster.batch_options import RayOptions

JOB = {"pip": ["torch"], "env_vars": {"A": "1"}, "working_dir": "gcs://files.zip"}
OWN = {"num_gpus": 1, "runtime_env": {"env_vars": {"B": "2"}}}


def described(job: object) -> Description:
    return Description("a", 1, options=pickle.dumps(OWN), environment=json.dumps(job).encode())


def test_a_batch_goes_on_without_the_files_of_a_job_that_has_ended() -> None:
    options, description = RayOptions(), described(JOB)
    both = {"pip": ["torch"], "env_vars": {"A": "1", "B": "2"}}
    assert options.of(description) == {"num_gpus": 1, "runtime_env": JOB | both}
    before = options.version(description)
    options.give_up_files(description)
    assert options.of(description) == {"num_gpus": 1, "runtime_env": both}
    assert options.version(description) != before
    next_job = JOB | {"working_dir": "gcs://other.zip"}
    assert options.of(described(next_job))["runtime_env"] == next_job | both
