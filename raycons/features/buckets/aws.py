"""The settings of AWS's own tools: a variable counts first, and then the profile."""

import contextlib
import http.client
import ipaddress
import os
import re
import ssl
import urllib.request
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from raycons.features.buckets import Environment, Options, first, is_true, server_at
from raycons.util import thread_locks

ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
FILES = {"AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials", "AWS_CONFIG_FILE": "~/.aws/config"}
# obstore asks again five minutes before the end that it is told, so every ten seconds.
VALID = timedelta(minutes=5, seconds=10)
REGION_S = 5.0  # for the answer that names a bucket's region

_regions: dict[str, str] = {}  # by the URL of a bucket; "": its server names none


def add_for_s3(options: Options, environment: Environment = os.environ, bucket: str = "") -> str:
    """Add the settings for a bucket; returns the name of its server. May block."""
    has_profile = bool(first(environment, "AWS_PROFILE", "AWS_DEFAULT_PROFILE")) or any(
        _read_files()
    )
    profile, service = _read_profile() if has_profile else ({}, {})
    if key := environment.get("AWS_ACCESS_KEY_ID"):
        _add_keys(options, key, environment)
    elif has_profile and not is_true(environment.get("AWS_SKIP_SIGNATURE")):
        options["credential_provider"] = ProfileCredentials()
    if bundle := environment.get("AWS_CA_BUNDLE") or profile.get("ca_bundle"):
        options["client_options"]["root_certificate"] = Path(bundle).expanduser().read_bytes()

    endpoint = first(environment, *ENDPOINTS)
    ignoring = "ignore_configured_endpoint_urls"
    if not is_true(environment.get(f"AWS_{ignoring.upper()}", profile.get(ignoring))):
        endpoint = endpoint or service.get("endpoint_url") or profile.get("endpoint_url", "")
    endpoint = endpoint.rstrip("/")
    server = server_at(endpoint) if endpoint else ""

    region = first(environment, "AWS_REGION", "AWS_DEFAULT_REGION") or profile.get("region")
    # At AWS, the configured region is only where a search begins: each bucket has its own.
    if bucket and not (endpoint and region):
        asked = endpoint or f"https://s3.{region or 'us-east-1'}.amazonaws.com"
        region = find_region(f"{asked}/{bucket}", options["client_options"]) or region
    if region:
        options["region"] = region
    if endpoint:
        is_virtual = (profile.get("s3") or {}).get("addressing_style") == "virtual"
        if is_virtual and _fits_into_host(bucket, endpoint):
            options["virtual_hosted_style_request"] = True
            endpoint = endpoint.replace("://", f"://{bucket}.", 1)
        options["endpoint"] = endpoint
    # A bucket's name means the same at all of AWS's endpoints.
    return "AWS" if not server or server.endswith((".amazonaws.com", ".api.aws")) else server


def _fits_into_host(bucket: str, endpoint: str) -> bool:
    """Whether a bucket's name can be put before the host's; otherwise it stays in the path."""
    parts = urlsplit(endpoint)
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(parts.hostname or "")
        return False
    return parts.scheme == "http" or "." not in bucket  # a certificate covers only one more level


def _add_keys(options: Options, key: str, environment: Environment) -> None:
    keys = {
        "access_key_id": key,
        "secret_access_key": environment.get("AWS_SECRET_ACCESS_KEY", ""),
        "token": environment.get("AWS_SESSION_TOKEN") or None,
        "expires_at": None,
    }
    # obstore reads this process's variables, and would add their token to other keys.
    if environment is not os.environ:
        options["credential_provider"] = lambda: keys


def _read_profile() -> tuple[dict[str, Any], dict[str, Any]]:
    """The chosen profile, and what its `services` section says about S3."""
    from botocore.session import Session

    session = Session()
    profile = session.get_scoped_config()
    services = session.full_config.get("services", {}).get(profile.get("services"), {})
    return profile, services.get("s3") or {}


def _read_files() -> list[bytes]:
    """The contents of AWS's files, as far as they exist."""
    paths = (Path(os.environ.get(name, usual)).expanduser() for name, usual in FILES.items())
    return [path.read_bytes() if os.path.isfile(path) else b"" for path in paths]


class ProfileCredentials:
    """Gives obstore the credentials that botocore finds, and finds them anew if a file changes."""

    def __init__(self) -> None:
        """May block. Raises if there are none."""
        self._lock = thread_locks.Lock()
        self._files = _read_files()
        self._credentials = self._find()

    def __call__(self) -> dict[str, Any]:
        """The present credentials. botocore renews those of roles and of single sign-on."""
        with self._lock:
            if (files := _read_files()) != self._files:
                self._credentials, self._files = self._find(), files
            found = self._credentials.get_frozen_credentials()
        return {
            "access_key_id": found.access_key,
            "secret_access_key": found.secret_key,
            "token": found.token,
            "expires_at": datetime.now(UTC) + VALID,
        }

    @staticmethod
    def _find() -> Any:
        from botocore.exceptions import NoCredentialsError
        from botocore.session import Session

        if (credentials := Session().get_credentials()) is None:
            raise NoCredentialsError
        return credentials


def find_region(url: str, client_options: Options) -> str:
    """The region of the bucket at `url`; "": unknown. May block.

    S3 names it in a header of its answer, also if it refuses or redirects the request. So this
    needs no credentials, and no permission.
    """
    if url not in _regions:
        try:
            request = urllib.request.Request(url, method="HEAD")
            with _opener(url, client_options).open(request, timeout=REGION_S) as answer:
                region = answer.headers.get("x-amz-bucket-region", "")
                if region or answer.status < http.HTTPStatus.INTERNAL_SERVER_ERROR:
                    _regions[url] = region if re.fullmatch(r"[\w-]+", region) else ""
        except OSError, ValueError, http.client.HTTPException:
            return ""  # the first real request reports the cause
    return _regions.get(url, "")


def _opener(url: str, client_options: Options) -> urllib.request.OpenerDirector:
    """Connects as obstore would. It follows no redirection, and returns an answer of any status."""
    opener, proxy = urllib.request.OpenerDirector(), client_options.get("proxy_url")
    opener.add_handler(urllib.request.ProxyHandler(proxy and {"http": proxy, "https": proxy}))
    opener.add_handler(urllib.request.UnknownHandler())
    opener.add_handler(urllib.request.HTTPHandler())
    if url.startswith("https:"):
        context = ssl.create_default_context()
        if certificates := client_options.get("root_certificate"):
            context.load_verify_locations(cadata=certificates.decode("ascii", "ignore"))
        if is_true(client_options.get("allow_invalid_certificates")):
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        opener.add_handler(urllib.request.HTTPSHandler(context=context))
    return opener
