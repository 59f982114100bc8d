"""Keeps the `env_vars` of a runtime environment out of the log, its backups and its archive.

Only values that clearly are no secrets are stored. Ray's head holds the others, as it does those of
`env=`; see `variables`. So after a restart of Ray, whatever needs them waits for its program.
"""

import os
import re
from collections.abc import Mapping
from typing import Any

from raycons.errors import BadArgument
from raycons.features.jobs.maps.running.jobs import has_ray
from raycons.features.jobs.maps.running.variables import (
    name_variables,
    named_variables,
    share_variables,
    shared_variables,
)

_CREDENTIAL = re.compile(
    "KEY|SECRET|TOKEN(?!S|IZ)|PASS|PWD|CRED|AUTH|PRIVATE|SALT|COOKIE|SIGNATURE|WEBHOOK"
    "|CONNECTION_STR|SERVICE_ACCOUNT$|(?<![A-Z])(PIN|PW|OTP|PAT|SAS|DSN)(?![A-Z])",
    re.IGNORECASE,
)
_SWITCH = re.compile("|0|1|true|false|yes|no|on|off", re.IGNORECASE)
# Under any other name: short numbers, paths, buckets, and servers without a user, path or query.
_PLAIN = re.compile(
    r"-?\d{1,5}([.,]\d{1,5})*|(\.{0,2}/|~/|(s3|gs|az|file)://)[\w./:-]*"
    r"|https?://[\w.-]+(:\d+)?(/v\d)?/?"
)
# A word may be a password, so it needs the name of a setting.
_SETTING = re.compile(
    "(RAY|RAYCONS|PYTORCH|TORCH|CUDA|NCCL|GLOO|OMP|MKL|TF|XLA|JAX|VLLM|LC)(_.*)?|PYTHON.*"
    "|(.*_)?(BACKEND|BUCKET|DEVICES?|DIR|ENV|ENVIRONMENT|FORMAT|HOME|HOST|LANG|(LOG)?LEVEL|MODE"
    "|MODEL(_ID)?|NAME|PATH|PROFILE|PROJECT|PROXY|REGION|STAGE|TZ|VERBOSITY|VERSION|ZONE)",
    re.IGNORECASE,
)
_WORDS = re.compile(r"(?!.*://)[\w .,:/=${}-]*")
_RANDOM = re.compile("[A-Za-z0-9]{20}")


def is_credential(name: str) -> bool:
    """Whether the name of a variable says that it holds a secret."""
    return _CREDENTIAL.search(name) is not None


def is_harmless(name: str, value: str) -> bool:
    """Whether a variable clearly holds no secret.

    >>> is_harmless("AWS_REGION", "us-west-2"), is_harmless("DATABASE", "swordfish")
    (True, False)
    """
    if _SWITCH.fullmatch(value) or (os.path.isabs(value) and os.path.exists(value)):
        return True
    if is_credential(name) or _RANDOM.search(value):
        return False
    is_setting = _SETTING.fullmatch(name) and _WORDS.fullmatch(value) and not is_credential(value)
    return bool(is_setting or _PLAIN.fullmatch(value))


def withhold(environment: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, str]]:
    """Split a runtime environment into its stored form and the variables that this lacks.

    >>> withhold({"env_vars": {"DEBUG": "1", "HF_TOKEN": "hf_a"}})
    ({'env_vars': {'DEBUG': '1', 'HF_TOKEN': None}}, {'HF_TOKEN': 'hf_a'})
    """
    variables = environment.get("env_vars") or {}
    withheld = {name: it for name, it in variables.items() if not is_harmless(name, it)}
    stored = {"env_vars": variables | dict.fromkeys(withheld)} if withheld else {}
    return {**environment, **stored}, withheld


class _Withheld(str):
    """A value that is pickled as a reference to Ray's head."""

    __slots__ = ("name",)
    name: str  # by which a class that an earlier Ray has stored finds the value

    def __reduce_ex__(self, protocol: object) -> tuple[Any, ...]:
        if id := share_variables({"": str(self)}) if has_ray() else "":
            name_variables(self.name, id)
        return Reference, (f"{id} {self.name}",)


class Reference(str):
    """The id and name of a value that Ray's head holds. Stored durable actors name this class."""

    __slots__ = ()


def guarded(options: Mapping[str, Any], owner: str) -> dict[str, Any]:
    """Return Ray's options for `owner` in a form whose pickle has no secret of their `env_vars`."""
    _, withheld = withhold(options.get("runtime_env") or {})
    values = {name: _Withheld(it) for name, it in withheld.items()}
    for name, value in values.items():
        value.name = f"{owner} {name}"
    return _with_variables(options, values)


def revealed(options: Mapping[str, Any], remedy: str) -> dict[str, Any]:
    """Undo `guarded`. Raises BadArgument if Ray no longer has a value. May block."""
    values = {}
    for name, value in ((options.get("runtime_env") or {}).get("env_vars") or {}).items():
        if isinstance(value, Reference):
            id, _, shared_name = value.partition(" ")
            if not (found := shared_variables(id) or named_variables(shared_name)):
                raise BadArgument(f"{name} in env_vars was lost when Ray stopped: {remedy}")
            values[name] = found[""]
        elif isinstance(value, _Withheld):
            values[name] = str(value)
    return _with_variables(options, values)


def _with_variables(options: Mapping[str, Any], values: Mapping[str, str]) -> dict[str, Any]:
    if not values:
        return {**options}
    environment = options["runtime_env"]
    variables = {**environment["env_vars"], **values}
    return {**options, "runtime_env": {**environment, "env_vars": variables}}
