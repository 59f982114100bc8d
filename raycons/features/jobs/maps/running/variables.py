"""Passes the environment variables that `env=` names from a program to its workers.

The values are often secrets, so they stay out of the log, its backups and its archive. They also
stay out of the workers' runtime environment, which Ray logs and shows in its dashboard. The program
puts them into the key-value store of Ray's head, and the spec has only their id. After a restart of
Ray they are gone, and the batch waits for its program.
"""

import json
import os
import secrets
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from typing import Any

from raycons.errors import BadArgument
from raycons.features.jobs.maps.running.jobs import has_ray
from raycons.runtime.ray_internals.gcs import kv_get, kv_put_if_absent
from raycons.util.masking import register_secrets

ID_VARIABLE = "RAYCONS_ENV"  # of workers; Ray starts new processes for another id

_NAMESPACE, _SALT = b"raycons-env", b"salt"


def read_variables(names: object) -> dict[str, str]:
    """Return the current values for the argument `env`; raises BadArgument.

    No error repeats an argument that could contain a value.
    """
    if names is None:
        return {}
    is_list = isinstance(names, Iterable) and not isinstance(names, str | Mapping)
    listed: list[Any] = [*names] if is_list else [None]  # type: ignore[misc]
    if not all(isinstance(each, str) for each in listed):
        raise BadArgument('env takes a list of names, such as env=["OPENAI_API_KEY"]')
    for at, name in enumerate(listed):
        if name not in os.environ:
            shown = name if name.isidentifier() and name.isupper() else f"env[{at}]"
            raise BadArgument(f"{shown} is not the name of an environment variable in this program")
    return {name: os.environ[name] for name in listed}


def share_variables(values: Mapping[str, str]) -> str:
    """Give the values to Ray, and return their id. In one Ray, equal values get the same id."""
    if not has_ray():
        raise BadArgument(
            "env, and env_vars that may be secrets, need a process that is connected to Ray and "
            "was not forked"
        )
    # Without the salt, the stored id would let its reader test guesses of a password.
    kv_put_if_absent(_NAMESPACE, _SALT, secrets.token_bytes(32))
    salt = kv_get(_NAMESPACE, _SALT)
    data = json.dumps(values, sort_keys=True).encode()
    id = blake2b(data, key=salt, digest_size=16).hexdigest()
    kv_put_if_absent(_NAMESPACE, id, data)
    return id


def shared_variables(id: str) -> dict[str, str]:
    """Return the values with this id; none if Ray no longer has them. May block."""
    return dict(json.loads(kv_get(_NAMESPACE, id) or b"{}")) if id else {}


def name_variables(name: str, id: str) -> None:
    """Let `named_variables` find the values with this id, unless others have that name, too."""
    kv_put_if_absent(_NAMESPACE, f"name {name}", id.encode())
    if kv_get(_NAMESPACE, f"name {name}") != id.encode():
        kv_put_if_absent(_NAMESPACE, f"ambiguous {name}", b"1")


def named_variables(name: str) -> dict[str, str]:
    """As `shared_variables`, but a name also holds in the next Ray."""
    id = b"" if kv_get(_NAMESPACE, f"ambiguous {name}") else kv_get(_NAMESPACE, f"name {name}")
    return shared_variables((id or b"").decode())


def receive_variables() -> bool:
    """In a worker: set the program's variables, once. Returns False if Ray no longer has them."""
    if id := os.environ.get(ID_VARIABLE):
        if not (values := shared_variables(id)):
            return False
        os.environ.update(values)
        register_secrets(values.values())
        os.environ.pop(ID_VARIABLE, None)
    return True
