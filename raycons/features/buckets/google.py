"""The settings of Google's own tools: the application default credentials, of any type."""

import json
import os
from datetime import UTC
from pathlib import Path
from typing import Any

from raycons.features.buckets import Environment, Options, first, server_at

SCOPES = ("https://www.googleapis.com/auth/cloud-platform",)
OF_OBSTORE = ("service_account", "authorized_user")  # the types of files that it understands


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
