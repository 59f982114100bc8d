"""The memory that is left on a host, and in a container."""

from pathlib import Path

import pytest

from raycons.config import MIB
from raycons.runtime.system.memory import MIN_MARGIN_BYTES, MemoryLimit

V1 = "memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"
V2 = "memory.max", "memory.current", "inactive_file"


@pytest.mark.parametrize(
    ("line", "folder", "names"),
    [
        pytest.param("0::/", "", V2, id="container"),
        pytest.param("0::/slurm/job/step", "slurm/job", V2, id="parent"),
        pytest.param("4:memory:/docker/abc", "memory", V1, id="version-1"),
    ],
)
def test_the_limit_of_a_control_group_counts_without_its_file_cache(
    tmp_path: Path, line: str, folder: str, names: tuple[str, str, str]
) -> None:
    group, (limit, usage, cache) = tmp_path / "sys/fs/cgroup" / folder, names
    files = {
        tmp_path / "proc/self/cgroup": f"9:pids:/\n{line}\n",
        group / "step" / limit: "max\n",
        group / limit: f"{400 * MIB}\n",
        group / usage: f"{390 * MIB}\n",
        group / "memory.stat": f"anon 5\n{cache} {300 * MIB}\n",
    }
    for file, text in files.items():
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    assert MemoryLimit(0.75, tmp_path).left_bytes() == (300 - 90) * MIB - MIN_MARGIN_BYTES


def test_a_lower_threshold_leaves_less_of_the_host(tmp_path: Path) -> None:
    assert MemoryLimit(0.0, tmp_path).left_bytes() < 0 < MemoryLimit(1.0, tmp_path).left_bytes()
