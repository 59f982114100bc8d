"""The credentials that a start brings to a running archiver, which keeps them only in memory."""

import re
from collections.abc import Mapping

from raycons.features.buckets.addresses import prefix_of

# The secrets themselves. Paths and profiles mean something else on the archiver's host.
_SECRET = re.compile(
    "AWS_(ACCESS_KEY_ID|SECRET_ACCESS_KEY|SESSION_TOKEN)"
    "|AZURE_STORAGE_((ACCOUNT_|ACCESS_|MASTER_|SAS_)?KEY|(SAS_)?TOKEN|CONNECTION_STRING)"
    "|AZURE_(STORAGE_)?CLIENT_SECRET|GOOGLE_(BEARER_TOKEN|SERVICE_ACCOUNT_KEY)"
)
# Keys come with their endpoint, so that those of a private server are never sent to another.
_ENDPOINT = re.compile(
    "AWS_ENDPOINT(_URL(_S3)?)?|AZURE_(STORAGE_(SERVICE_)?)?ENDPOINT|GOOGLE_BASE_URL"
)


def secrets_for(url: str, environment: Mapping[str, str]) -> dict[str, str]:
    """The variables with keys and tokens for the cloud of this address, and their endpoint.

    >>> secrets_for("s3://b", {"AWS_SESSION_TOKEN": "t", "AZURE_STORAGE_KEY": ""})
    {'AWS_SESSION_TOKEN': 't'}
    >>> secrets_for("s3://b", {"AWS_ENDPOINT_URL": "http://minio"})
    {}
    """
    secrets = _matching(_SECRET, url, environment)
    return secrets and secrets | _matching(_ENDPOINT, url, environment)


def with_secrets(
    url: str, environment: Mapping[str, str], secrets: Mapping[str, str]
) -> dict[str, str]:
    """The environment with `secrets` in place of all its own: an old token spoils new keys."""
    own = _matching(_SECRET, url, environment)
    if _matching(_ENDPOINT, url, secrets):
        own |= _matching(_ENDPOINT, url, environment)
    return {name: value for name, value in environment.items() if name not in own} | {**secrets}


def _matching(pattern: re.Pattern[str], url: str, variables: Mapping[str, str]) -> dict[str, str]:
    prefix = prefix_of(url)
    names = (name for name in variables if prefix and name.startswith(prefix))
    return {name: variables[name] for name in names if pattern.fullmatch(name) and variables[name]}
