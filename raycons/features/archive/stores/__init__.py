"""The storage back ends of an archive. Each implements `contract.Bucket`.

folder      a folder, usually on a file system that several hosts share
cloud       S3, GCS and Azure, through obstore
prefetch    reads the next objects while one is in use
"""

import asyncio
from collections.abc import Mapping

from raycons.errors import ArchiveError
from raycons.features.archive.core.contract import Bucket
from raycons.features.archive.stores.folder import REQUEST_S, Folder
from raycons.features.buckets.addresses import is_in_cloud


async def reach_bucket(
    url: str, offered: Mapping[str, str] | None = None, *, is_reader: bool = False
) -> Bucket:
    """As `open_bucket`, in a thread, which a dead mount may hold for ever."""
    opening = asyncio.to_thread(open_bucket, url, offered, is_reader=is_reader)
    try:
        return await asyncio.wait_for(opening, REQUEST_S)
    except TimeoutError:
        late = f"the archive {url} cannot be opened: no response for {REQUEST_S:.0f} s"
        raise ArchiveError.timed_out(late) from None


def open_bucket(
    url: str, offered: Mapping[str, str] | None = None, *, is_reader: bool = False
) -> Bucket:
    """The bucket at a `settings.address`. May block; raises ArchiveError.

    `offered` are variables with credentials, for the case that this process's own are refused.
    With `is_reader`, not even a read changes a folder; on NFS it may then be a minute behind.
    """
    if not is_in_cloud(url):
        return Folder(url, is_reader=is_reader)
    try:
        from raycons.features.archive.stores.cloud import Cloud
    except ImportError as error:
        raise ArchiveError(
            f"the archive {url} needs {error.name}: pip install 'raycons[archive]', also on Ray's "
            "head"
        ) from error
    return Cloud(url, offered)
