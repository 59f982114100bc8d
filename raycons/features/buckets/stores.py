"""Opens a bucket with obstore."""

import json
import os
from datetime import UTC, timedelta
from pathlib import Path
from typing import Any

from obstore.store import from_url

from raycons.features.buckets import Environment, Options, first, server_at
from raycons.features.buckets.addresses import prefix_of
from raycons.features.buckets.aws import add_for_s3
from raycons.features.buckets.azure import add_for_azure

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
SCOPES = ("https://www.googleapis.com/auth/cloud-platform",)
OF_OBSTORE = ("service_account", "authorized_user")  # the types of files that it understands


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


def add_for_gcs(options: Options, environment: Environment, bucket: str) -> str:
    """Add the settings for a bucket; returns the name of its server."""
    endpoint = environment.get("GOOGLE_BASE_URL")
    if not endpoint and (emulator := environment.get("STORAGE_EMULATOR_HOST")):
        endpoint = emulator if "://" in emulator else f"http://{emulator}"
        options["skip_signature"] = True
    if endpoint:
        options["base_url"] = endpoint.rstrip("/")
    if token := environment.get("GOOGLE_BEARER_TOKEN"):
        options["bearer_token"] = token
    elif key := environment.get("GOOGLE_SERVICE_ACCOUNT_KEY"):
        options["service_account_key"] = key
    elif not first(environment, "GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH"):
        _add_default_credentials(options, environment)
    server = server_at(endpoint) if endpoint else ""
    return "Google" if not server or server.endswith(".googleapis.com") else server


def _add_default_credentials(options: Options, environment: Environment) -> None:
    folder = Path(environment.get("CLOUDSDK_CONFIG") or "~/.config/gcloud").expanduser()
    named = environment.get("GOOGLE_APPLICATION_CREDENTIALS")
    file = Path(named or folder / "application_default_credentials.json")
    if not named and not os.path.exists(file):
        return  # obstore asks for the host's service account
    if json.loads(file.read_bytes()).get("type") in OF_OBSTORE:
        options["application_credentials"] = str(file)
    else:
        options["credential_provider"] = DefaultCredentials()


class DefaultCredentials:
    """Gives obstore the tokens of google-auth: for federated identities, and for impersonation."""

    def __init__(self) -> None:
        """Raises ImportError."""
        import google.auth
        from google.auth.transport.requests import Request

        self._find, self._request = google.auth.default, Request()

    def __call__(self) -> dict[str, Any]:
        """A new token, from the files as they are now."""
        credentials: Any = self._find(scopes=SCOPES, request=self._request)[0]
        credentials.refresh(self._request)
        expiry = credentials.expiry
        return {"token": credentials.token, "expires_at": expiry and expiry.replace(tzinfo=UTC)}
