"""The options of the Ray tasks and actors that run a batch.

The coordinator submits them, long after the program has ended. Still they get what tasks of that
program would: the options of its function, within the runtime environment of its Ray job. If Ray
cannot make that environment, the batch waits: in another one, units would run other code.
"""

import json
import os
import pickle
from collections.abc import Collection, Mapping
from typing import Any

import msgspec

from raycons.features.jobs.maps.code.functions import PROGRAM_VARIABLE
from raycons.features.jobs.maps.running.jobs import has_ray
from raycons.features.jobs.maps.running.variables import (
    ID_VARIABLE,
    share_variables,
    shared_variables,
)
from raycons.features.jobs.maps.running.withholding import is_credential, withhold
from raycons.features.jobs.maps.storage.spec import BatchSpec
from raycons.runtime.cluster.ray_connection.shipping import worker_runtime_env
from raycons.runtime.ray_internals.gcs import has_package
from raycons.runtime.serialization.pickles import dumps

# The parts of a job's runtime environment that Ray can make again at any time.
_PERSISTENT_FIELDS = ("pip", "uv", "conda", "image_uri", "container", "env_vars")
# Those that need files which the job has uploaded. Ray deletes them some time after the job.
_UPLOADED = ("working_dir", "py_modules", "py_executable")
_INSTALLERS = frozenset({"pip", "uv", "conda"})  # an environment has only one of them
_INHERITED_VARIABLE = "RAYCONS_INHERITED"
_OF_ONE_JOB = ("__RAY", PROGRAM_VARIABLE, ID_VARIABLE, _INHERITED_VARIABLE)  # their prefixes
_PLACEMENT = (
    "runtime_env",
    "resources",
    "label_selector",
    "scheduling_strategy",
    "placement_group",
)
# Beside the fields of a stored runtime environment:
_SHARED = "shared"  # the id of the values of the variables that are None
_WITHHELD = "withheld"  # up to 0.10.0, the names of variables that workers inherit
# Ray reads it in the process that submits a task. The coordinator has to hear of each such death.
OOM_RETRIES_VARIABLE = "RAY_task_oom_retries"


def job_environment(hidden: Collection[str] = ()) -> bytes:
    """The runtime environment of this program's Ray job, without the `hidden` variables."""
    import ray

    if not has_ray():
        return b""
    present = dict(ray.get_runtime_context().runtime_env)
    variables = {k: v for k, v in (present.get("env_vars") or {}).items() if k not in hidden}
    present["env_vars"] = {k: v for k, v in variables.items() if not k.startswith(_OF_ONE_JOB)}
    kept = {part: present[part] for part in (*_PERSISTENT_FIELDS, *_UPLOADED) if present.get(part)}
    return json.dumps(kept, sort_keys=True).encode() if kept else b""


def without_secrets(options: Mapping[str, Any], environment: bytes) -> tuple[bytes, bytes]:
    """Return the `options` and the `environment` of a spec. Ray gets the values that they lack."""
    job, of_job = withhold(json.loads(environment or b"{}"))
    own, of_own = withhold(options.get("runtime_env") or {})
    if of_own:
        options = {**options, "runtime_env": own}
    if of_job or of_own:
        job[_SHARED] = share_variables(of_job | of_own)
        environment = json.dumps(job, sort_keys=True).encode()
    return dumps(options) if options else b"", environment


def drop_inherited_variables() -> None:
    """In a worker: forget the variables of the program that happened to start the coordinator."""
    for name in json.loads(os.environ.pop(_INHERITED_VARIABLE, "[]")):
        os.environ.pop(name, None)


class RayOptions:
    """The options for the specs of one batch."""

    def __init__(self, inherited: bytes) -> None:
        """`inherited` is the `job_environment` of the coordinator, which Ray gives to its tasks."""
        self._inherited = json.loads(inherited or b"{}").get("env_vars", {})
        self._values: dict[str, dict[str, str]] = {}  # that specs lack, by their id
        self._shipped: Mapping[str, Any] | None = None  # the last copy of raycons for workers

    def has_values(self, spec: BatchSpec) -> bool:
        """Whether `of` has all `env_vars`; otherwise, call `fetch_values`."""
        return json.loads(spec.environment or b"{}").get(_SHARED) in (None, *self._values)

    def fetch_values(self, spec: BatchSpec) -> list[str]:
        """Get the `env_vars` that the spec lacks; returns the names of lost ones. May block."""
        job = json.loads(spec.environment)
        own = (pickle.loads(spec.options) if spec.options else {}).get("runtime_env") or {}
        if values := shared_variables(job[_SHARED]):
            self._values[job[_SHARED]] = values
            return []
        # A Ray job with the same settings, such as one that resumes an archive, brings new keys.
        of_job, of_own = job.get("env_vars", {}), own.get("env_vars") or {}
        lost = [name for name, value in (of_job | of_own).items() if value is None]
        if None in of_own.values() or not all(
            name in self._inherited
            and (is_credential(name) if value is None else value == self._inherited[name])
            for name, value in of_job.items()
        ):
            return lost
        self._values[job[_SHARED]] = {name: self._inherited[name] for name in lost}
        return []

    def of(self, spec: BatchSpec) -> dict[str, Any]:
        """The options for the next task or actor."""
        options: dict[str, Any] = pickle.loads(spec.options) if spec.options else {}
        job = json.loads(spec.environment or b"{}")
        unwanted = self._inherited.keys() - {*job.pop(_WITHHELD, ())}
        values = self._values.get(job.pop(_SHARED, ""), {})
        wanted = nest_runtime_env(job, options.get("runtime_env") or {})
        variables = {OOM_RETRIES_VARIABLE: "-1"} | (wanted.get("env_vars") or {})  # Ray's default
        variables = {k: values.get(k, "") if v is None else v for k, v in variables.items()}
        ours = {
            PROGRAM_VARIABLE: spec.program,
            ID_VARIABLE: spec.variables,
            _INHERITED_VARIABLE: json.dumps(sorted(unwanted - variables.keys())),
        }
        options["runtime_env"] = merge_runtime_envs(
            worker_runtime_env() or {}, wanted | {"env_vars": variables | ours}
        )
        return options

    def version(self, spec: BatchSpec) -> object:
        """A value that changes when workers need other options than they have."""
        self._shipped = worker_runtime_env() or self._shipped  # running actors keep their copy
        return spec.program, spec.options, spec.environment, spec.variables, self._shipped


def for_last_step(spec: BatchSpec) -> BatchSpec:
    """The spec with the options of a task that runs where the workers do, without their GPUs."""
    options = pickle.loads(spec.options) if spec.options else {}
    kept = {name: value for name, value in options.items() if name.startswith(_PLACEMENT)}
    kept["num_cpus"] = min(options.get("num_cpus", 1), 1)
    return msgspec.structs.replace(spec, options=dumps(kept))


def lost_upload(options: Mapping[str, Any]) -> str:
    """The field of their runtime environment whose files Ray no longer has; "": none. May block."""
    return next((field for field, uri in uploads(options) if not has_package(uri)), "")


def uploads(options: Mapping[str, Any]) -> list[tuple[str, str]]:
    """The files in Ray's own store that workers with these options need, each after its field.

    >>> uploads({"runtime_env": {"working_dir": "s3://b/a.zip", "py_modules": ["gcs://b.zip"]}})
    [('py_modules', 'gcs://b.zip')]
    """
    environment = options["runtime_env"]
    found = [("working_dir", environment.get("working_dir"))]
    found += [("py_modules", uri) for uri in environment.get("py_modules") or ()]
    return [(field, uri) for field, uri in found if str(uri).startswith("gcs://")]


def nest_runtime_env(job: Mapping[str, Any], own: Mapping[str, Any]) -> dict[str, Any]:
    """The runtime environment of a task in that of its job, by Ray's rules.

    >>> job = {"pip": ["a"], "env_vars": {"A": "1"}}
    >>> nest_runtime_env(job, {"uv": ["b"], "env_vars": {"B": "2"}})
    {'env_vars': {'A': '1', 'B': '2'}, 'uv': ['b']}
    """
    replaced = _INSTALLERS if _INSTALLERS & own.keys() else ()
    merged = {**{part: value for part, value in job.items() if part not in replaced}, **own}
    if "env_vars" in job:
        merged["env_vars"] = {**job["env_vars"], **(own.get("env_vars") or {})}
    return merged


def merge_runtime_envs(one: Mapping[str, Any], other: Mapping[str, Any]) -> dict[str, Any]:
    """Both runtime environments in one.

    >>> merge_runtime_envs({"py_modules": ["a"], "pip": ["b"]}, {"pip": ["c"], "env_vars": {}})
    {'py_modules': ['a'], 'pip': ['b', 'c'], 'env_vars': {}}
    """
    lists = {name: one[name] for name in one if isinstance(other.get(name), list)}
    return {**one, **other, **{name: [*found, *other[name]] for name, found in lists.items()}}


def slots_for(options: Mapping[str, Any], present: Mapping[str, float]) -> int:
    """How many tasks with these options run at the same time on these resources; at least 1.

    >>> slots_for({"num_cpus": 2, "resources": {"disk": 1}}, {"CPU": 16, "disk": 3, "GPU": 1})
    3
    """
    needs = _required_resources(options)
    room = [present.get(name, 0) / need for name, need in needs.items()]
    if needs.keys() <= {"memory"}:  # a little of it would allow thousands
        room.append(present.get("CPU", 1))
    return max(1, int(min(room)))


def missing_resources(options: Mapping[str, Any], present: Mapping[str, float]) -> str:
    """What these resources lack for even one task with these options; "": nothing.

    >>> missing_resources({"num_gpus": 1}, {"CPU": 16})
    'a worker needs 1 GPU, and the Ray cluster has 0'
    >>> missing_resources({"memory": 3 << 30}, {"CPU": 16, "memory": 2e9})
    'a worker needs 3.2 GB of memory, and the Ray cluster has 2.0 GB'
    """
    for name, need in _required_resources(options).items():
        if (has := present.get(name, 0)) < need:
            amount = f"{has / 1e9:,.1f} GB" if name == "memory" else f"{has:g}"
            return (
                f"a worker needs {_format_resource(name, need)}, and the Ray cluster has {amount}"
            )
    return ""


def pending_reason(options: Mapping[str, Any]) -> str:
    """The blocked reason of a batch whose workers wait for Ray, with all that they wait for.

    >>> pending_reason({"accelerator_type": "H100"})
    "Ray has not started a worker, which needs 1 CPU, accelerator_type='H100'"
    """
    needs = [_format_resource(name, need) for name, need in _required_resources(options).items()]
    places = "accelerator_type", "label_selector", "fallback_strategy"
    needs += [f"{name}={options[name]!r}" for name in places if options.get(name)]
    strategy = options.get("scheduling_strategy")
    if group := getattr(strategy, "placement_group", options.get("placement_group")):
        if not isinstance(group, str):  # Ray's "default"
            needs.append(f"the placement group {group.id.hex()}")
    elif not isinstance(strategy, str | None):
        needs.append(f"a node for its {type(strategy).__name__}")
    if parts := sorted(options.get("runtime_env", {}).keys() - {"env_vars"}):
        needs.append(f"a runtime_env with {' and '.join(parts)}")
    return "Ray has not started a worker" + (f", which needs {', '.join(needs)}" if needs else "")


def _format_resource(resource: str, amount: float) -> str:
    return f"{amount / 1e9:,.1f} GB of memory" if resource == "memory" else f"{amount:g} {resource}"


def _required_resources(options: Mapping[str, Any]) -> dict[str, float]:
    needs = {
        "CPU": options.get("num_cpus", 1),
        "GPU": options.get("num_gpus", 0),
        "memory": options.get("memory", 0),
    }
    return {name: need for name, need in (needs | (options.get("resources") or {})).items() if need}
