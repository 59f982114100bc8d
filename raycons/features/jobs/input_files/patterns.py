"""Which paths a pattern matches, by the same rules in folders and in buckets."""

import fnmatch
import re
from collections.abc import Iterable

_WILDCARD = re.compile(r"[*?]|\[.+\]")
# What Spark, Dask, Databricks, Hadoop, Windows and raycons itself leave beside the data. Other
# files that begin with `_` are data: cameras name their pictures so.
_MARKER = re.compile(
    r"_(SUCCESS|metadata|common_metadata|(started|committed)_\w+|raycons\.json|index|schema)"
    r"|.*(\.crc|_\$folder\$)|Thumbs\.db|desktop\.ini|~\$.*",
    re.DOTALL,
)

Positions = frozenset[int]  # the parts of a pattern that the next name may match


def is_hidden(name: str, *, is_folder: bool) -> bool:
    """Whether wildcards skip this name.

    >>> [is_hidden(name, is_folder=False) for name in (".a.swp", "_SUCCESS", "_DSC1.jpg")]
    [True, True, False]
    >>> [is_hidden(name, is_folder=True) for name in ("_temporary", "_day=7")]
    [True, False]
    """
    if name.startswith("."):
        return True
    if is_folder:
        return name.startswith("_") and "=" not in name
    return _MARKER.fullmatch(name) is not None


class Pattern:
    """A path with wildcards, matched name by name, so that a walk can skip whole folders.

    >>> pattern = Pattern.parse("s3://in/scans/**/*.pdf")
    >>> pattern.root, pattern.matches("2026/01/a.PDF"), pattern.matches("_temporary/a.pdf")
    ('s3://in/scans', True, False)
    """

    def __init__(self, root: str, parts: Iterable[str] = ("**",)) -> None:
        """Without `parts`, it matches all files below `root`."""
        self.root = root
        self.parts = list(parts)
        if self.parts[-1] == "**":
            self.parts.append("*")
        self._expressions = [_compile(part) for part in self.parts]
        self.start = self._with_skips({0})

    @classmethod
    def parse(cls, path: str) -> Pattern | None:
        """The pattern in an absolute path or an address; None if it has no wildcards."""
        names = path.split("/")
        for at, name in enumerate(names):
            if _WILDCARD.search(name):
                return cls("/".join(names[:at]) or "/", names[at:])
        return None

    def enter(self, positions: Positions, folder: str) -> Positions:
        """The positions inside a folder; none if nothing in it can match."""
        return self._with_skips(
            {
                at if self.parts[at] == "**" else at + 1
                for at in positions
                if at < len(self.parts) - 1 and self._fits(at, folder, is_folder=True)
            }
        )

    def accepts(self, positions: Positions, file: str) -> bool:
        """Whether a file of this name matches, in a folder with these positions."""
        last = len(self.parts) - 1
        return last in positions and self._fits(last, file, is_folder=False)

    def matches(self, relative: str) -> bool:
        """Whether the file at this path below the root matches."""
        *folders, file = relative.split("/")
        positions = self.start
        for folder in folders:
            positions = self.enter(positions, folder)
        return self.accepts(positions, file)

    def _fits(self, at: int, name: str, *, is_folder: bool) -> bool:
        part = self.parts[at]
        if name == part:  # also a folder that is called `photos [2026]`
            return True
        if is_hidden(name, is_folder=is_folder) and not (part[0] in "._" and part[0] == name[0]):
            return False
        return self._expressions[at].match(name) is not None

    def _with_skips(self, positions: set[int]) -> Positions:
        for at, part in enumerate(self.parts):
            if part == "**" and at in positions:
                positions.add(at + 1)
        return frozenset(positions)


def _compile(part: str) -> re.Pattern[str]:
    """The suffix after a wildcard matches in any case: `*.jpg` finds what a camera has saved."""
    stem, dot, suffix = part.rpartition("*.")
    if dot and "[" not in suffix:
        part = stem + dot + re.sub("[A-Za-z]", lambda c: f"[{c[0]}{c[0].swapcase()}]", suffix)
    return re.compile(fnmatch.translate(part))
