"""Units run with the options of their function, in the runtime environment of their program."""

import json
import pickle
from typing import Any

import pytest

from raycons.features.jobs.maps.running import ray_options
from raycons.features.jobs.maps.running.ray_options import RayOptions, without_secrets
from raycons.features.jobs.maps.running.withholding import is_harmless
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


def test_only_values_that_clearly_are_no_secrets_are_stored() -> None:
    ordinary = """OMP_NUM_THREADS=4 TOKENIZERS_PARALLELISM=false CUDA_VISIBLE_DEVICES=0,1 EMPTY=
        HF_HOME=/mnt/hf PYTHONPATH=src:/opt/lib AWS_REGION=us-west-2 LOG_LEVEL=INFO MAX_TOKENS=512
        MODEL=meta-llama/Llama-3.1-8B AWS_ENDPOINT_URL=http://minio:9000 RAYCONS_ARCHIVE=s3://b/ml
        PYTORCH_CUDA_ALLOC_CONF=expandable_segments:True RAY_JOB_STOP_SIGNAL=SIGINT"""
    doubtful = """OPENAI_API_KEY=sk-a HF_TOKEN=hf_a PGPASSWORD=1234 CARD_PIN=1234 DB=swordfish
        RAY_AUTH_TOKEN=abc RAY_REDIS_PASSWORD=abc GOOGLE_SERVICE_ACCOUNT=a CARD=4111111111111111
        DB_HOST=postgres://me:pw@db HTTPS_PROXY=me:pw@proxy HOOK=https://chat.example/T0/B0/x
        AWS_SECRET_ACCESS_KEY=/abc/def DATA=s3://b/a?sig=x MODEL=0123456789abcdef0123456789"""
    pairs = [each.split("=", 1) for each in f"{ordinary} {doubtful}".split()]
    assert ["=".join(each) for each in pairs if is_harmless(*each)] == ordinary.split()


@pytest.mark.parametrize(
    ("of_job", "own", "of_new_job", "lost"),
    [
        ({"AWS_SECRET_ACCESS_KEY": "hush"}, {}, {"AWS_SECRET_ACCESS_KEY": "new"}, []),
        ({"API_KEY": "hush"}, {}, {}, ["API_KEY"]),
        ({"API_KEY": "hush"}, {}, {"API_KEY": "new", "API_URL": "https://other"}, ["API_KEY"]),
        ({}, {"API_KEY": "hush"}, {"API_KEY": "new"}, ["API_KEY"]),
        ({"CUSTOMER": "hush"}, {}, {"CUSTOMER": "new"}, ["CUSTOMER"]),
    ],
)
def test_a_new_ray_job_with_the_same_settings_brings_only_credentials(
    monkeypatch: pytest.MonkeyPatch,
    of_job: dict[str, str],
    own: dict[str, str],
    of_new_job: dict[str, str],
    lost: list[str],
) -> None:
    def job(variables: dict[str, str]) -> bytes:
        return json.dumps({"env_vars": {"API_URL": "https://ours"} | variables}).encode()

    monkeypatch.setattr(ray_options, "share_variables", lambda values: "id")
    monkeypatch.setattr(ray_options, "shared_variables", lambda id: {})
    stored, environment = without_secrets({"runtime_env": {"env_vars": own}}, job(of_job))
    assert b"hush" not in stored + environment
    spec = BatchSpec("a", 1, options=stored, environment=environment)
    options = RayOptions(job(of_new_job))
    assert options.fetch_values(spec) == lost and options.has_values(spec) == (not lost)
    assert lost or options.of(spec)["runtime_env"]["env_vars"].items() >= of_new_job.items()


def test_a_spec_of_an_earlier_release_keeps_its_variables() -> None:
    spec = described({"env_vars": {"HF_TOKEN": "hush"}, "withheld": ["AWS_SECRET_ACCESS_KEY"]})
    options = RayOptions(b'{"env_vars": {"AWS_SECRET_ACCESS_KEY": "s"}}')
    variables = options.of(spec)["runtime_env"]["env_vars"]
    assert options.has_values(spec) and variables["HF_TOKEN"] == "hush"
    assert variables["RAYCONS_INHERITED"] == "[]"  # a worker drops none of them
