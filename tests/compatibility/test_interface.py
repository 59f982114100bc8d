"""Programs that were written for 0.10.0 find their imports, methods and arguments."""

from pathlib import Path

import pytest

from tests.compatibility import interface


@pytest.mark.slow
def test_all_that_the_release_offered_is_there() -> None:
    broken = []
    for line in Path(__file__).with_name("interface.txt").read_text().splitlines():
        try:
            interface.check(line)
        except (ImportError, AttributeError, TypeError, AssertionError) as error:
            broken.append(f"{line}: {error!r}")
    assert not broken, "\n".join(broken)


@pytest.mark.parametrize(
    "line",
    [
        "raycons.gone:Cluster",
        "raycons:Gone",
        "raycons:Cluster.gone",
        "raycons:Cluster = raycons:Job",
        "raycons:Closed < raycons:Refused",
        "async raycons:Cluster.kv(self, codec=...)",
        "raycons:Cluster.kv(self, former_name=...)",
        "raycons:Cluster.limiter(self, name)",
        "raycons:Cluster.limiter(self, limit, name)",
        "raycons:Cluster.limiter(self, name, limit, per=...)",
    ],
)
def test_a_break_is_noticed(line: str) -> None:
    with pytest.raises((ImportError, AttributeError, TypeError, AssertionError)):
        interface.check(line)
