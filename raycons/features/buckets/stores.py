"""Opens a bucket with obstore."""

import os
from datetime import timedelta
from pathlib import Path
from typing import Any

from obstore.store import from_url

from raycons.features.buckets import Environment, Options
from raycons.features.buckets.addresses import prefix_of
from raycons.features.buckets.aws import add_for_s3
from raycons.features.buckets.azure import add_for_azure
from raycons.features.buckets.google import add_for_gcs

# The callers repeat what fails, and report the cause meanwhile. obstore alone would try for
# minutes.
RETRIES = {"max_retries": 3, "retry_timeout": timedelta(seconds=10)}
TIMEOUTS = {"connect_timeout": timedelta(seconds=5), "timeout": timedelta(seconds=30)}
# obstore reads these from the environment, as AWS_PROXY_URL and the like; but it forgets them all
# if it is given any.
CLIENT_OPTIONS = (
    "allow_http", "allow_invalid_certificates", "connect_timeout", "default_content_type",
    "http1_only", "http2_keep_alive_interval", "http2_keep_alive_timeout",
    "http2_keep_alive_while_idle", "http2_max_frame_size", "http2_only", "pool_idle_timeout",
    "pool_max_idle_per_host", "proxy_ca_certificate", "proxy_excludes", "proxy_url",
    "randomize_addresses", "read_timeout", "timeout", "user_agent",
)  # fmt: skip
# obstore panics if it cannot put one of these into a header.
IN_HEADERS = (
    "AWS_ACCESS_KEY_ID",
    "AWS_SESSION_TOKEN",
    "AZURE_STORAGE_TOKEN",
    "GOOGLE_BEARER_TOKEN",
)


def open_store(url: str, timeout: timedelta | None = None, **config: Any) -> Any:
    """The store of obstore for an address, with the settings of the environment. May block.

    `timeout` limits each request, and `config` has further settings of obstore.
    """
    return open_with(url, os.environ, timeout, **config)[0]


def open_with(
    url: str, environment: Environment, timeout: timedelta | None = None, **config: Any
) -> tuple[Any, str]:
    """As `open_store`, with these variables; also returns the name of the server."""
    scheme, _, bucket, *path = url.split("/")
    prefix = prefix_of(url)
    for name in IN_HEADERS:
        if name.startswith(prefix) and not environment.get(name, "").isprintable():
            raise ValueError(f"{name} has a line break or another control character: remove it")
    client = _client_options(prefix, environment)
    if timeout is not None:
        client["timeout"] = timeout
    options: Options = {"client_options": client, "retry_config": RETRIES, **config}
    add = {"s3:": add_for_s3, "az:": add_for_azure, "gs:": add_for_gcs}[scheme]
    server = add(options, environment, bucket)
    if str(options.get("endpoint") or options.get("base_url")).startswith("http:"):
        client["allow_http"] = True
    return from_url("/".join([scheme, "", bucket.partition("@")[0], *path]), **options), server


def _client_options(prefix: str, environment: Environment) -> Options:
    options: Options = {**TIMEOUTS}
    for name in CLIENT_OPTIONS:
        if value := environment.get(prefix + name.upper()):
            options[name] = value
    # The tools of all three clouds trust these certificates.
    if os.path.isfile(bundle := environment.get("REQUESTS_CA_BUNDLE", "")):
        options["root_certificate"] = Path(bundle).read_bytes()
    return options
