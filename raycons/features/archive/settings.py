"""The argument `archive`: an address, and how far the archive may fall behind."""

import os
from pathlib import Path
from urllib.parse import unquote, urlsplit

import msgspec

from raycons.arguments import check_choice, check_number
from raycons.config import WITH_A_LOG
from raycons.errors import BadArgument, Unsupported
from raycons.features.buckets.addresses import SCHEMES, azure_spelling, has_credentials, is_in_cloud

VARIABLE = "RAYCONS_ARCHIVE"
MAX_LAG_S = 600.0
# The lower bound is some segments. Within the upper one, no cluster uses up the revisions that its
# successor skips (`state_machines.restored`).
LAG_BOUNDS_S = (5.0, 7200.0)


class ArchiveSettings(msgspec.Struct, frozen=True):
    """Where a cluster keeps a copy of its data, so that it can recover from losing its disks.

    Attributes:
        url: `s3://bucket/path`, `gs://bucket/path`, `az://container/path`,
            `abfss://container@account.dfs.core.windows.net/path`, or a folder whose parent exists.
            Each cluster needs its own address.
        max_lag: how many seconds the archive can fall behind before the cluster rejects writes.
            None keeps the current setting, which is initially 600.
        moved: confirm that the archive or the cluster previously had a different address. The old
            address must never be used again.
    """

    url: str
    max_lag: float | None = None
    moved: bool = False


def check_archive(archive: object, protocol: str) -> ArchiveSettings | None:
    """The settings for the argument `archive`: None reads RAYCONS_ARCHIVE, and False does not.

    Raises BadArgument.
    """
    if archive is None:
        archive = os.environ.get(VARIABLE) or False
    if archive is False:
        return None
    check_protocol(protocol)
    if not isinstance(archive, ArchiveSettings):
        return ArchiveSettings(address(archive))
    lag_s, (least, most) = archive.max_lag, LAG_BOUNDS_S
    if lag_s is not None:
        expected = f"{least:.0f} to {most:.0f} seconds"
        lag_s = check_number("archive.max_lag", lag_s, expected, least=least, most=most)
    check_choice("archive.moved", archive.moved, (True, False))
    return ArchiveSettings(address(archive.url), lag_s, archive.moved)


def check_protocol(protocol: str) -> None:
    """Raise Unsupported unless clusters with this protocol can have an archive."""
    if protocol not in WITH_A_LOG:
        raise Unsupported(
            f'an archive is a copy of the log, and {protocol} has none: use protocol="raft" or '
            '"multipaxos", or archive=False'
        )


def address(url: object) -> str:
    """The one spelling of an archive's address. Raises BadArgument.

    >>> address("s3://bucket/ml/"), address("file:///mnt/shared/../shared/ml")
    ('s3://bucket/ml', '/mnt/shared/ml')
    """
    text = os.fspath(url) if isinstance(url, str | os.PathLike) else None
    expected = "expected s3://bucket/path, gs://bucket/path, az://container/path, or a folder"
    if not isinstance(text, str) or not text.strip():
        raise BadArgument(f"archive={url!r}: {expected}")
    if ":/" not in text and not text.startswith(tuple(f"{each}:" for each in SCHEMES)):
        return os.path.abspath(os.path.expanduser(text))
    text = azure_spelling(text) if "://" in text else text
    try:
        parts = urlsplit(text)
    except ValueError:
        raise BadArgument(f"archive={text!r}: {expected}") from None
    if has_credentials(parts.scheme, parts.netloc) or parts.query:  # it is stored, and shown
        raise BadArgument(
            "the archive's address contains credentials or options: set them in the environment, "
            "as for the cloud's own tools"
        )
    if parts.scheme == "file" and not parts.netloc:
        return os.path.abspath(unquote(parts.path))
    if parts.scheme not in SCHEMES or not parts.netloc or parts.fragment:
        raise BadArgument(f"archive={text!r}: {expected}")
    return "/".join([f"{parts.scheme}:/", parts.netloc, *filter(None, parts.path.split("/"))])


def is_archive(source: str | os.PathLike[str]) -> bool:
    """Whether the argument of `restore` names an archive, and not the file of a backup."""
    return "://" in os.fspath(source) or os.path.isdir(os.path.join(source, "claims"))


def archive_to_destroy(archive: object, *, destroy: bool) -> str | None:
    """The address for the argument `archive` of `stop`, which ignores RAYCONS_ARCHIVE."""
    if archive is None:
        return None
    if not destroy:
        raise BadArgument("archive= names an archive to destroy: add destroy=True, or leave it out")
    return address(archive.url if isinstance(archive, ArchiveSettings) else archive)


def check_outlives_ray(url: str, session: str) -> None:
    """Raise BadArgument for a folder in the directory of Ray's session, such as a job's own."""
    if not is_in_cloud(url) and Path(url).is_relative_to(os.path.realpath(session)):
        raise BadArgument(
            f"the archive {url} would be deleted with this Ray cluster, like the working "
            "directory of a Ray job: use a bucket, or the absolute path of a shared folder"
        )
