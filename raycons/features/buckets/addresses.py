"""The addresses of files and archives: a path, or a place in a bucket."""

import os
import re
from urllib.parse import unquote

from raycons.errors import BadArgument

SCHEMES = ("s3", "gs", "az")

_PREFIXES = {"s3": "AWS_", "az": "AZURE_", "gs": "GOOGLE_"}
_WILDCARD = re.compile(r"[*?[]")
_AZURE = re.compile(
    r"(?i:az|abfss?)://?(?:([a-z0-9-]+@[a-z0-9]+)\.(?:dfs|blob)"
    r"(\.core\.(?:windows\.net|usgovcloudapi\.net|chinacloudapi\.cn))(?=/|$))?"
)
# File systems that mount a bucket as a folder. Their renames are not atomic, and they cache.
# Mountpoint for S3 and blobfuse2 are plain "fuse".
MOUNTED_BUCKETS = frozenset(
    {"fuse", "fuse.blobfuse", "fuse.gcsfuse", "fuse.geesefs", "fuse.goofys", "fuse.rclone"}
    | {"fuse.mountpoint-s3", "fuse.s3fs"}
)


def file_address(source: object) -> str | None:
    """The one spelling of a path or a pattern; None if it is neither.

    Raises BadArgument for one with credentials, which no message may repeat.

    >>> file_address("S3://in//scans/?.pdf"), file_address("file:///mnt/a/../in/"), file_address(7)
    ('s3://in/scans/?.pdf', '/mnt/in', None)
    """
    text = os.fspath(source) if isinstance(source, str | os.PathLike) else None
    if not isinstance(text, str) or not text.strip() or "\0" in text:
        return None
    scheme, _, rest = azure_spelling(text).partition(":/")  # `Path` makes one slash of the two
    scheme = scheme.lower()
    if not rest or not scheme.isalnum():
        return os.path.abspath(os.path.expanduser(text))
    names = [name for name in rest.split("/") if name]
    if scheme == "file":
        return os.path.abspath(unquote("/" + "/".join(names)))
    if names and has_credentials(scheme, names[0]):  # the address is stored, and shown
        raise BadArgument(
            "the input address contains credentials: set them in the environment, as for the "
            "cloud's own tools"
        )
    if scheme not in SCHEMES or not names or _WILDCARD.search(names[0]):
        return None
    return "/".join([f"{scheme}:/", *names])


def azure_spelling(url: str) -> str:
    """An address in Azure with the scheme `az`; any other as it is.

    >>> azure_spelling("abfss://data@me.dfs.core.windows.net/ml"), azure_spelling("abfs://data/ml")
    ('az://data@me.blob.core.windows.net/ml', 'az://data/ml')
    """
    if (found := _AZURE.match(url)) is None:
        return url
    return "az://" + (f"{found[1]}.blob{found[2]}" if found[1] else "") + url[found.end() :]


def has_credentials(scheme: str, host: str) -> bool:
    """Whether an address names a user. In Azure's long form, the container stands in that place."""
    return "@" in host and not _AZURE.fullmatch(f"{scheme}://{host}")


def prefix_of(url: str) -> str:
    """How the variables of an address's cloud begin; "" for a folder."""
    return _PREFIXES.get(url.partition(":")[0], "")


def is_in_cloud(url: str) -> bool:
    """Whether an address is in a bucket, and not a folder."""
    return not os.path.isabs(url)
