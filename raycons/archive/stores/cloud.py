"""An archive in S3, GCS or Azure, through obstore.

obstore takes credentials from the environment and from the host's role. Only AWS's profiles need
boto3, which is slow to import, and so is used only where there is a profile.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import Any

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import from_url

from raycons.archive.core.contract import Listed
from raycons.archive.stores.prefetch import Prefetching
from raycons.errors import ArchiveError

# The callers repeat what fails, and report the cause meanwhile. obstore alone would try for
# minutes.
RETRIES = {"max_retries": 3, "retry_timeout": timedelta(seconds=10)}
TIMEOUTS = {"connect_timeout": timedelta(seconds=5), "timeout": timedelta(seconds=30)}
ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")

_CODE = re.compile(r"<Code>(.*?)</Code>\s*<Message>(.*?)</Message>", re.DOTALL)


class Cloud(Prefetching):
    """A `Bucket` at an address with s3, gs or az."""

    def __init__(self, url: str) -> None:
        """May block. Raises ArchiveError if there are no credentials, or other settings lack."""
        super().__init__()
        self.url = url
        try:
            self._store = open_store(url)
        except Exception as error:  # boto3 and obstore have no common class for them
            raise self._error("opened", error) from error

    async def _get(self, name: str) -> bytes | None:
        # A missing bucket answers the same. The callers know: they list, or find their own claim.
        with self._errors("read"), contextlib.suppress(FileNotFoundError):
            found = await obstore.get_async(self._store, name)
            return bytes(await found.bytes_async())
        return None

    async def put(self, name: str, content: bytes) -> None:
        """See Bucket."""
        with self._errors("written"):
            await obstore.put_async(self._store, name, content, use_multipart=False)

    async def create(self, name: str, content: bytes) -> bool:
        """See Bucket."""
        with self._errors("written"), contextlib.suppress(AlreadyExistsError, PreconditionError):
            await obstore.put_async(self._store, name, content, mode="create")
            return True
        return False

    async def list(self, folder: str = "") -> Sequence[Listed]:
        """See Bucket."""
        with self._errors("listed"):
            found = await obstore.list(self._store, folder or None).collect_async()
        return [Listed(each["path"], each["size"]) for each in found]

    async def delete(self, names: Sequence[str]) -> None:
        """See Bucket. If one is gone, GCS and Azure may keep the rest until the next snapshot."""
        if names:
            with self._errors("cleaned up"), contextlib.suppress(FileNotFoundError):
                await obstore.delete_async(self._store, [*names])

    @contextlib.contextmanager
    def _errors(self, what: str) -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError, NotImplementedError) as error:
            raise self._error(what, error) from error

    def _error(self, what: str, error: Exception) -> ArchiveError:
        return ArchiveError(f"the archive {self.url} cannot be {what}: {cause_of(error)}")


def open_store(url: str, timeout: timedelta = TIMEOUTS["timeout"], **config: Any) -> Any:
    """The store of obstore for an address, with the settings of the environment. May block.

    `timeout` limits each request, and `config` has further settings of obstore.
    """
    options = {
        "client_options": {**TIMEOUTS, "timeout": timeout},
        "retry_config": RETRIES,
        **config,
    }
    if url.startswith("s3:"):
        _add_for_s3(options)
    return from_url(url, **options)


def cause_of(error: Exception) -> str:
    """An error of obstore or boto3 in one line, and whose settings were used."""
    text = str(error)
    said = _CODE.search(text)
    cause = f"{said[1]}: {said[2]}" if said else text.partition("\n\nDebug source")[0]
    host = os.uname().nodename
    return f"{cause} (with the credentials and the settings of the environment on {host})"


def _add_for_s3(options: dict[str, Any]) -> None:
    """Add what AWS's own tools would find, and obstore does not."""
    endpoint = next(filter(None, map(os.environ.get, ENDPOINTS)), None)
    region = None
    if "AWS_ACCESS_KEY_ID" not in os.environ and _has_profile():
        import boto3
        from obstore.auth.boto3 import Boto3CredentialProvider

        session = boto3.Session()
        # boto3 renews temporary credentials 10 minutes before their end at the latest.
        options["credential_provider"] = Boto3CredentialProvider(session, ttl=timedelta(minutes=9))
        endpoint = endpoint or session._session.get_scoped_config().get("endpoint_url")
        region = os.environ.get("AWS_REGION") or session.region_name
    if region:
        options["region"] = region
    if endpoint:
        options["endpoint"] = endpoint
        options["client_options"]["allow_http"] = endpoint.startswith("http:")


def _has_profile() -> bool:
    files = {
        "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials",
        "AWS_CONFIG_FILE": "~/.aws/config",
    }
    paths = (os.path.expanduser(os.environ.get(name, usual)) for name, usual in files.items())
    return "AWS_PROFILE" in os.environ or any(map(os.path.exists, paths))
