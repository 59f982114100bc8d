"""The settings of Azure's own tools: an account, its endpoint, and its credentials."""

import contextlib
import os
from urllib.parse import urlsplit

from raycons.features.buckets import Environment, Options, first, is_true, server_at

ACCOUNTS = ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT")
ENDPOINTS = ("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT", "AZURE_STORAGE_SERVICE_ENDPOINT")
KEYS = (
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCESS_KEY",
    "AZURE_STORAGE_MASTER_KEY",
    "AZURE_STORAGE_KEY",
)
SIGNATURES = ("AZURE_STORAGE_SAS_KEY", "AZURE_STORAGE_SAS_TOKEN")
SECRETS = ("AZURE_STORAGE_CLIENT_SECRET", "AZURE_CLIENT_SECRET")
TYPES = {
    "token": "bearer_token",
    "account_key": "access_key",
    "client_secret": "client_secret",
    "sas_key": "sas_token",
}
# With one of these, obstore knows how to get a token.
OF_OBSTORE = (
    "AZURE_CREDENTIAL_TYPE",
    "AZURE_FABRIC_TOKEN_SERVICE_URL",
    "AZURE_FEDERATED_TOKEN_FILE",
    "AZURE_IDENTITY_ENDPOINT",
    "AZURE_MSI_ENDPOINT",
    "AZURE_MSI_RESOURCE_ID",
    "AZURE_OBJECT_ID",
    "AZURE_SKIP_SIGNATURE",
    "AZURE_STORAGE_CLIENT_ID",
    "AZURE_USE_AZURE_CLI",
)


def add_for_azure(options: Options, environment: Environment, bucket: str) -> str:
    """Add the settings for `container` or `container@host`; returns the name of its server."""
    host = bucket.partition("@")[2]
    given = _fields(environment.get("AZURE_STORAGE_CONNECTION_STRING", ""))
    # obstore's variable counts before a connection string, and that before the variable of `az`.
    account = host.partition(".")[0] or environment.get(ACCOUNTS[0]) or _account_in(given)
    account = account or first(environment, *ACCOUNTS)
    if _account_in(given) != account:
        given = {}  # it is for another account
    if is_true(given.get("usedevelopmentstorage") or environment.get("AZURE_STORAGE_USE_EMULATOR")):
        options["use_emulator"] = options["client_options"]["allow_http"] = True
        return server_at(environment.get("AZURITE_BLOB_STORAGE_URL", "http://127.0.0.1:10000"))
    if not account:
        raise ValueError(
            "no storage account is configured: set AZURE_STORAGE_ACCOUNT or "
            "AZURE_STORAGE_CONNECTION_STRING"
        )
    options["account_name"] = account
    host = host or f"{account}.blob.{given.get('endpointsuffix', 'core.windows.net')}"
    has_endpoint = first(environment, *ENDPOINTS) or given.get("blobendpoint")
    if first(environment, *ACCOUNTS) not in ("", account):
        of_that_one = (*ENDPOINTS, *KEYS, *SIGNATURES)
        environment = {k: v for k, v in environment.items() if k not in of_that_one}
    endpoint = first(environment, *ENDPOINTS) or given.get("blobendpoint") or f"https://{host}"
    if has_endpoint or not host.endswith(".core.windows.net"):  # otherwise obstore knows it
        options["endpoint"] = endpoint.rstrip("/")
    _add_credentials(options, environment, given)
    return server_at(endpoint)


def _add_credentials(options: Options, environment: Environment, given: dict[str, str]) -> None:
    found = {  # in the order in which obstore prefers them
        "token": environment.get("AZURE_STORAGE_TOKEN"),
        "account_key": first(environment, *KEYS) or given.get("accountkey"),
        "client_secret": first(environment, *SECRETS),
        "sas_key": first(environment, *SIGNATURES) or given.get("sharedaccesssignature"),
    }
    if found := {name: value for name, value in found.items() if value}:
        options |= found
        if environment is not os.environ:  # obstore also reads this process's variables
            options["credential_type"] = TYPES[next(iter(found))]
    elif not first(environment, *OF_OBSTORE):
        with contextlib.suppress(ImportError):  # obstore then asks for the host's identity
            from obstore.auth.azure import AzureCredentialProvider

            options["credential_provider"] = AzureCredentialProvider()


def _fields(connection_string: str) -> dict[str, str]:
    """The fields of a connection string, by their names in lower case.

    >>> _fields("AccountName=me; AccountKey=a2V5==;")
    {'accountname': 'me', 'accountkey': 'a2V5=='}
    """
    pairs = (field.strip().partition("=") for field in connection_string.split(";"))
    return {name.lower(): value for name, _, value in pairs if value}


def _account_in(given: dict[str, str]) -> str:
    """The account of a connection string. One with a signature names it only in its endpoint.

    >>> _account_in({"blobendpoint": "https://me.blob.core.windows.net/"})
    'me'
    """
    if is_true(given.get("usedevelopmentstorage")):
        return "devstoreaccount1"
    endpoint = urlsplit(given.get("blobendpoint", ""))
    in_endpoint = endpoint.path.strip("/") or (endpoint.hostname or "").partition(".")[0]
    return given.get("accountname") or in_endpoint
