"""Why an input file cannot be read. Each message begins with the file's path."""

from __future__ import annotations

from raycons.errors import RayconsError


class FileChanged(RayconsError):
    """The file was changed or deleted after it was listed. The next run finds its new version."""


class FileDamaged(RayconsError):
    """The file does not hold the rows that were asked for. Another attempt would fail alike."""


class FileUnreachable(RayconsError):
    """The file system or the bucket has failed or refused. Another attempt may succeed."""
