"""Fails if code outside `raycons/runtime/ray_internals` uses a private name of Ray.

Ruff bans imports of Ray's private modules, but does not know who owns an attribute. So this reports
every private attribute that raycons does not define, unless it is listed as another library's.
It searches the text, because parsing the package takes ten times as long.
"""

import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

ROOT = Path(__file__).parent.parent

ALLOWED = {
    *("__ray_call__", "__ray_ready__", "__ray_terminate__"),  # public methods of every actor
    *("_callbacks", "_fut_waiter", "_get_running_loop", "_set_running_loop"),  # asyncio
    *("_get_backend_id", "_selector"),  # event loops
    *("_asdict", "_field_defaults", "_replace"),  # named tuples
    *("_current_frames", "_getframe"),  # sys
    *("_get_tx_start_command", "_tpc"),  # psycopg
    "_favoured",  # the simulator sets it on replicas
    "_ident",  # psutil
    *("_inst", "_rand"),  # the global generators of random and numpy
    "_isLeader",  # PySyncObj
    "_logger",  # loguru
    "_metadata",  # pandas
}
# Ray's, although they look public, or raycons has a variable of the same name.
BANNED = {"_raylet", "all_processes", "core_worker", "gcs_client", "global_worker"}

_DEFINED = re.compile(r"(?:self\.|def |class |\n *)(_\w+)")
_USED = (
    re.compile(rf"\.(_[a-zA-Z]\w*|__ray_\w+|{'|'.join(BANNED)})\b"),
    re.compile(r'attr\([^,]+, "(_[a-zA-Z]\w*)'),
    re.compile(r'"(__ray_\w*|ray\.(?:core|experimental|scripts|util\.client))'),
)


def violations(sources: Mapping[str, str]) -> Iterator[str]:
    """One line for each forbidden name in these sources, which are keyed by their paths."""
    known = ALLOWED.union(*map(_DEFINED.findall, sources.values())) - BANNED
    for path, source in sources.items():
        for use in (use for pattern in _USED for use in pattern.finditer(source)):
            if use[1] not in known:
                line = source.count("\n", 0, use.start()) + 1
                yield f"{path}:{line}: {use[1]}"


def main() -> None:
    """Check the package."""
    files = sorted(path.relative_to(ROOT) for path in (ROOT / "raycons").rglob("*.py"))
    sources = {str(it): (ROOT / it).read_text() for it in files if "ray_internals" not in it.parts}
    if found := list(violations(sources)):
        print(*found, sep="\n")
        sys.exit(
            "Use Ray's private names through raycons/runtime/ray_internals. Add those of other "
            "libraries to ALLOWED in tools/private_names.py."
        )


if __name__ == "__main__":
    main()
