"""What identifies one version of a file."""

from typing import NamedTuple


class Version(NamedTuple):
    """The fields of a `File`, for the modules below it."""

    path: str
    size: int
    version: str
