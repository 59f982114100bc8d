"""Connects to buckets, with the same configuration as each cloud's own tools.

addresses  parses paths and bucket URLs
stores     opens a bucket with obstore
writes     waits for Azure's asynchronous copies, and retries throttled writes
aws        profiles, endpoints, certificates, and the region of a bucket
azure      the variables of `az`, connection strings, and azure-identity
errors     explains an error in one line, without secrets

obstore itself reads many environment variables, and can use the host's role. A cloud's own library
is slow to import, so it is used only for credentials that obstore doesn't support.
"""

from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

Environment = Mapping[str, str]
Options = dict[str, Any]  # the arguments of obstore's `from_url`


def first(environment: Environment, *names: str) -> str:
    """The value of the first of these variables that is set; "": none is."""
    return next(filter(None, map(environment.get, names)), "")


def is_true(value: object) -> bool:
    """Whether a variable or an option is switched on."""
    return str(value).lower() in ("1", "true", "on", "yes", "y")


def server_at(endpoint: str) -> str:
    """The one spelling of an endpoint, without a user's name and password.

    >>> server_at("https://user:pass@Minio.example:443/"), server_at("http://localhost:10000/me")
    ('minio.example', '127.0.0.1:10000/me')
    """
    parts = urlsplit(endpoint)
    host = "127.0.0.1" if parts.hostname == "localhost" else parts.hostname
    port = "" if parts.port in (None, 80, 443) else f":{parts.port}"
    return f"{host}{port}{parts.path.rstrip('/')}"
