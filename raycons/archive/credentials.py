"""The credentials that a start brings to a running archiver, which keeps them only in memory."""

from __future__ import annotations

import re
from collections.abc import Mapping

from raycons.clouds.addresses import prefix_of

# The secrets themselves. Paths and profiles mean something else on the archiver's host.
_SECRET = re.compile(
    "AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN)"
    "|AZURE_STORAGE_((ACCOUNT_|ACCESS_|MASTER_|SAS_)?KEY|(SAS_)?TOKEN|CONNECTION_STRING)"
    "|AZURE_(STORAGE_)?CLIENT_SECRET|GOOGLE_(BEARER_TOKEN|SERVICE_ACCOUNT_KEY)"
)


def secrets_for(url: str, environment: Mapping[str, str]) -> dict[str, str]:
    """The variables with keys and tokens for the cloud of this address.

    >>> secrets_for("s3://b", {"AWS_SESSION_TOKEN": "t", "AZURE_STORAGE_KEY": ""})
    {'AWS_SESSION_TOKEN': 't'}
    """
    prefix = prefix_of(url)
    names = filter(_SECRET.fullmatch, environment if prefix else ())
    return {name: environment[name] for name in names if name.startswith(prefix)}


def with_secrets(
    url: str, environment: Mapping[str, str], secrets: Mapping[str, str]
) -> dict[str, str]:
    """The environment with `secrets` in place of all its own: an old token spoils new keys."""
    own = secrets_for(url, environment)
    return {name: value for name, value in environment.items() if name not in own} | {**secrets}
