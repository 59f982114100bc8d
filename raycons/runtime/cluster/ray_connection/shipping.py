"""Sends raycons to workers that cannot import it.

On hosts that have only Ray, a job brings raycons in its runtime environment, which ends with the
job and its actors. A later program that stops the cluster, or starts it again, has to bring raycons
itself. Ray pickles the functions of a module by name, so a worker without raycons fails before it
calls any of our code. The call is then repeated in an environment with raycons.
"""

import io
import re
import time
import zipfile
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from typing import Any, NamedTuple

import raycons
from raycons.errors import ClusterError
from raycons.runtime.ray_internals.gcs import upload_package

PACKAGE = Path(raycons.__file__).parent
KEPT_S = 300.0  # Ray keeps an unused package for 600 s

Environment = dict[str, Any]


class _Upload(NamedTuple):
    environment: Environment
    job: str  # of this process, which may be connected to another Ray later
    at: float


_sent: _Upload | None = None


def worker_runtime_env() -> Environment | None:
    """The `runtime_env` for this process's tasks and actors; None: that of its job is enough."""
    import ray

    if _sent is None or time.monotonic() - _sent.at > KEPT_S:
        return None
    return _sent.environment if _sent.job == ray.get_runtime_context().get_job_id() else None


def lacks_raycons(error: BaseException) -> bool:
    """Whether a task or actor failed because its worker could not import raycons."""
    return "failed to import on the worker" in str(error)


def missing_packages_task() -> Callable[[str], bool]:
    """A task that reports whether its node lacks packages that raycons needs; works without
    raycons.
    """
    names = [re.split("[<>=;]", requirement)[0] for requirement in _requirements()]

    def missing(node: str) -> bool:  # defined in a function, so that Ray pickles it as a whole
        from importlib.metadata import PackageNotFoundError, version

        try:
            return not all(map(version, names))
        except PackageNotFoundError:
            return True

    return missing


def noop_task() -> Callable[[str], bool]:
    """A task that only proves that its environment works."""
    return lambda node: True


def upload_raycons(*, with_packages: bool) -> Environment:
    """Upload raycons to Ray, for `environment`. Raises ClusterError if Ray refuses it."""
    import ray

    global _sent
    content = _zipped()
    try:
        uri = upload_package(sha256(content).hexdigest()[:16], content)
    except (RuntimeError, ValueError) as error:
        raise ClusterError(
            f"the Ray workers cannot import raycons, and Ray refused a copy: {error}; call "
            "ray.init with a runtime_env that contains raycons"
        ) from error
    made: Environment = {"py_modules": [uri]}
    if with_packages:
        made["pip"] = _requirements()
    _sent = _Upload(made, ray.get_runtime_context().get_job_id(), time.monotonic())
    return made


def _requirements() -> list[str]:
    import yaml

    listed: list[str] = yaml.safe_load((PACKAGE / "runtime-env.yaml").read_text())["pip"]
    return listed


def _zipped() -> bytes:
    """The package as an archive that is the same each time."""
    output = io.BytesIO()
    with zipfile.ZipFile(output, "w", zipfile.ZIP_DEFLATED) as archive:
        for file in sorted(PACKAGE.rglob("*")):
            if file.is_file() and "__pycache__" not in file.parts:
                name = str(Path(PACKAGE.name) / file.relative_to(PACKAGE))
                archive.writestr(zipfile.ZipInfo(name), file.read_bytes())
    return output.getvalue()
