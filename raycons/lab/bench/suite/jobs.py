"""Runs a suite as a Ray job, on a cluster of which this host reaches only the dashboard.

The job writes its results next to Ray's logs, on the node that runs it. The dashboard serves these
files to clients with the cluster's token, even after the job has failed. So the results need
neither a shared disk nor another port, and stay out of the job's log.
"""

import glob
import os
import shlex
import shutil
import tempfile
import time
from collections.abc import Callable, Mapping
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import urlencode, urlsplit

import msgspec
import ray
from ray.job_submission import JobDetails, JobSubmissionClient

from raycons.errors import BadArgument, ClusterError
from raycons.lab.bench.harness.job_files import saved_files_folder, saved_results_folder
from raycons.lab.bench.suite import preinstalled
from raycons.lab.bench.suite.bare_hosts import (
    JOB_CONFIG_VARIABLE,
    PACKAGE,
    job_command,
    resubmitted_job_id,
    with_raycons,
)
from raycons.lab.bench.suite.environment import REVISION, revision
from raycons.lab.bench.suite.records import RESULT_FILES, SUITE, ResultStore, Suite
from raycons.runtime.cluster.ray_connection.connecting import explain_refusal, join_or_start_ray
from raycons.runtime.cluster.ray_connection.heads import accepts_connections
from raycons.runtime.cluster.ray_connection.tokens import optional_token
from raycons.runtime.member.monitoring.logs import ray_log_directory

RESULTS = "raycons-suites"  # in Ray's log directory, with a directory for each job

POLL_INTERVAL_S = 1.0
ANSWER_TIMEOUT_S = 30.0  # for each answer of a dashboard; Ray's client has no timeout
MAX_SILENCE_S = 60.0  # how long a dashboard may stay silent
READ_TIMEOUT_S = 300

Log = Callable[[str], None]  # called with new output of the job


def results_directory() -> Path:
    """The directory for the results of a suite that runs as a job; `download_results` copies them.

    Raises BadArgument if this process is not a job's command, and ClusterError if Ray refuses it.
    """
    if JOB_CONFIG_VARIABLE not in os.environ:
        raise BadArgument(
            "a suite needs a directory for its results: pass --out DIR, except in a Ray job"
        )
    join_or_start_ray()
    logs = ray_log_directory()
    assert logs is not None  # a driver always knows its node
    return logs / RESULTS / ray.get_runtime_context().get_job_id()


class Dashboard(JobSubmissionClient):
    """Ray's client for jobs, which can also read files in a node's log directory."""

    def nodes(self, address: str) -> list[str]:
        """The ids of a host's Ray nodes, usually one."""
        reply = self._get(
            "/api/v0/nodes",
            filter_keys=["node_ip", "state"],
            filter_predicates=["=", "="],
            filter_values=[address, "ALIVE"],
        )
        return [node["node_id"] for node in reply.json()["data"]["result"]["result"]]

    def files(self, node: str, pattern: str) -> list[str]:
        """The matching files, relative to the log directory."""
        reply = self._get("/api/v0/logs", node_id=node, glob=pattern)
        groups: Mapping[str, list[str]] = reply.json()["data"]["result"]
        return sorted(name for names in groups.values() for name in names)

    def read(self, node: str, file: str) -> bytes:
        reply = self._get(
            "/api/v0/logs/file", node_id=node, filename=file, lines=-1, timeout=READ_TIMEOUT_S
        )
        content: bytes = reply.content
        return content

    def _do_request(self, *request: Any, **options: Any) -> Any:
        return super()._do_request(*request, timeout=ANSWER_TIMEOUT_S, **options)

    def _get(self, place: str, **query: str | int | list[str]) -> Any:
        try:
            reply = self._do_request("GET", f"{place}?{urlencode(query, doseq=True)}")
            if reply.status_code != 200:
                self._raise_error(reply)
        except (OSError, RuntimeError) as error:
            raise _fetch_error(_first_line(error)) from error
        return reply


def connect_dashboard(address: str) -> Dashboard:
    """Connect to the dashboard at an address such as http://HEAD:8265.

    Raises BadArgument for an invalid address, and ClusterError if no Ray answers there or if it
    refuses this process.
    """
    url = urlsplit(address if "://" in address else f"http://{address}")
    try:
        usual = {"http": 80, "https": 443}[url.scheme]
        port = url.port or usual
    except (ValueError, KeyError) as error:
        raise BadArgument(
            f"{address!r} is not the address of a Ray dashboard, such as http://HEAD:8265"
        ) from error
    # Ray's client prefers the environment to its argument.
    os.environ["RAY_API_SERVER_ADDRESS"] = url.geturl()
    absent = (
        f"Ray is not responding at {url.geturl()}: pass the address of the head's dashboard, such "
        "as http://HEAD:8265, and start the head with `ray start --head "
        "--dashboard-host=0.0.0.0`, where ray[default] is installed"
    )
    if not accepts_connections(url.hostname or "", port):
        raise ClusterError(absent)
    try:
        with optional_token():
            return Dashboard(url.geturl())
    except ray.exceptions.RayError as error:
        raise explain_refusal(error) from error
    except (OSError, RuntimeError, ValueError, LookupError) as error:
        raise ClusterError(f"{absent} ({_first_line(error)})") from error


def job_environment(dashboard: Dashboard, hosts: int) -> dict[str, Any]:
    """The `runtime_env` of a suite: this raycons and its packages, unless all nodes have it.

    Raises ClusterError if the cluster refuses jobs.
    """
    complete = with_raycons()
    plain = {"env_vars": complete["env_vars"]}
    digest = preinstalled.code_digest()
    program = f"from {preinstalled.__name__} import confirm; confirm({digest!r}, {hosts})"
    probe = _submit(dashboard, f"python -P -c {shlex.quote(program)} || true", plain)
    log: list[str] = []
    wait_for_job(dashboard, probe, log.append)
    return plain if preinstalled.CONFIRMATION in "".join(log) else complete


def submit_suite(
    dashboard: Dashboard, profile: str, environment: dict[str, Any], hosts: int = 1
) -> str:
    """Submit a suite; returns the job's id. Raises ClusterError if the cluster refuses the job."""
    return _submit(dashboard, _suite_command(hosts, "--profile", profile), environment)


def submit_grid(
    dashboard: Dashboard,
    toml: str,
    code: Mapping[Path, Path],
    environment: dict[str, Any],
    hosts: int | None = None,
) -> str:
    """As `submit_suite`, for a grid. The job gets the files `code`, each at its given path."""
    command = f"printf %s {shlex.quote(toml)} | {_suite_command(hosts, '--grid', '-')}"
    if not code:
        return _submit(dashboard, command, environment)
    with tempfile.TemporaryDirectory() as upload:
        for file, place in code.items():
            (upload / place).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, upload / place)
        return _submit(dashboard, command, environment | {"working_dir": upload})


def _suite_command(hosts: int | None, *options: str) -> str:
    return job_command("bench", "suite", *([f"--hosts={hosts}"] if hosts else []), *options)


def _submit(dashboard: Dashboard, command: str, environment: dict[str, Any]) -> str:
    environment["env_vars"] |= {REVISION: revision(PACKAGE)}
    try:
        return dashboard.submit_job(entrypoint=command, runtime_env=environment)
    except (OSError, RuntimeError) as error:
        raise ClusterError(
            f"the cluster rejected the Ray job: {_first_line(error)} If another Ray instance is "
            "running on the head's host, give this one a port with `ray start "
            "--dashboard-agent-listen-port`"
        ) from error


def wait_for_job(dashboard: Dashboard, job: str, show: Log) -> JobDetails:
    """Wait for the end of a job.

    Raises BadArgument if there is no such job, and ClusterError if the dashboard stops answering.
    """
    seen, heard_at = 0, time.monotonic()
    while True:
        try:
            details = dashboard.get_job_info(job)
            log = dashboard.get_job_logs(job)
        except (OSError, RuntimeError) as error:
            if "status code 404" in str(error):
                raise BadArgument(f"no job {job!r} at {dashboard.get_address()}") from error
            if time.monotonic() - heard_at > MAX_SILENCE_S:
                raise ClusterError(
                    f"{dashboard.get_address()} has not answered for {MAX_SILENCE_S:.0f} s; if "
                    f"the head is still running, `raycons bench submit --job {job}` resumes "
                    "following the Ray job"
                ) from error
        else:
            heard_at = time.monotonic()
            show(log[seen:])
            seen = len(log)
            if details.status.is_terminal():
                return details
        time.sleep(POLL_INTERVAL_S)


def download_results(dashboard: Dashboard, details: JobDetails, directory: Path) -> bool:
    """Copy a job's results into `directory`; returns whether there were any.

    Raises BadArgument if the directory holds another suite or cannot be written, or if another
    release wrote the results, and ClusterError if the job's host has left the cluster.
    """
    details = _measuring_job(dashboard, details)
    if details.driver_info is None:
        return False
    place = PurePosixPath(RESULTS, details.driver_info.id)
    node = _node_with_results(dashboard, details, str(place / SUITE))
    if node is None:
        return False
    _download_suite(dashboard, details, node, place, directory)
    return (directory / SUITE).exists()


def download_saved_results(
    dashboard: Dashboard, details: JobDetails, directory: Path
) -> list[Path]:
    """Copy the folders of a job's sweeps, and of suites with `--out`, into `directory`.

    Returns the copies. Raises as `download_results`.
    """
    details = _measuring_job(dashboard, details)
    pattern = str(saved_results_folder(details.submission_id or "") / "*" / SUITE)
    node = _node_with_results(dashboard, details, pattern)
    if node is None:
        return []
    places = [PurePosixPath(name).parent for name in dashboard.files(node, pattern)]
    for place in places:
        _download_suite(dashboard, details, node, place, directory / place.name)
    return [directory / place.name for place in places]


def _download_suite(
    dashboard: Dashboard, details: JobDetails, node: str, place: PurePosixPath, directory: Path
) -> None:
    for part in RESULT_FILES:
        for name in dashboard.files(node, f"{glob.escape(str(place))}/{part}"):
            content = dashboard.read(node, name)
            if part == SUITE:
                _check_same(directory, _decode_suite(content, details))
            file = directory / PurePosixPath(part).parent / PurePosixPath(name).name
            _write(file, content)


def download_saved_files(dashboard: Dashboard, details: JobDetails, directory: Path) -> list[Path]:
    """Copy the experiments and reports that a job saved into `directory`, and return them.

    Raises BadArgument instead of replacing another file, and ClusterError as `download_results`.
    """
    pattern = str(saved_files_folder(details.submission_id or "") / "*")
    node = _node_with_results(dashboard, details, pattern)
    if node is None:
        return []
    files = {name: directory / PurePosixPath(name).name for name in dashboard.files(node, pattern)}
    for name, file in files.items():
        content = dashboard.read(node, name)
        if file.is_file() and file.read_bytes() != content:
            raise BadArgument(f"{file} already exists: choose a new directory")
        _write(file, content)
    return list(files.values())


def _node_with_results(dashboard: Dashboard, details: JobDetails, pattern: str) -> str | None:
    """The node on the job's host that has such files, if any.

    If a host has several nodes, a job may join any of them, but Ray only reports the one that
    started the job.
    """
    if details.driver_info is None:
        return None
    nodes = dashboard.nodes(address := details.driver_info.node_ip_address)
    if not nodes:
        raise _fetch_error(f"Ray is no longer running at {address}, where the Ray job ran.")
    return next((node for node in nodes if dashboard.files(node, pattern)), None)


def _measuring_job(dashboard: Dashboard, details: JobDetails) -> JobDetails:
    """If a job lacked packages, it never joined Ray, and a second job ran its command."""
    if details.driver_info is not None:
        return details
    try:
        return dashboard.get_job_info(resubmitted_job_id(details.submission_id or ""))
    except RuntimeError:
        return details  # the job has not submitted another one


def _write(file: Path, content: bytes) -> None:
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
    except OSError as error:
        raise BadArgument(
            f"{file} cannot be written ({error.strerror}); choose another directory"
        ) from error


def _decode_suite(content: bytes, details: JobDetails) -> Suite:
    try:
        return msgspec.json.decode(content, type=Suite)
    except msgspec.MsgspecError as error:
        raise BadArgument(
            f"this release cannot read the {SUITE} of {details.submission_id} ({error}); fetch it "
            "with the release that submitted the Ray job"
        ) from error


def _check_same(directory: Path, suite: Suite) -> None:
    held = ResultStore(directory).suite()
    if held is None:
        return
    # A job that has resumed the sweep of an earlier version must not replace those results.
    if (held.started, held.environment.raycons) != (suite.started, suite.environment.raycons):
        raise BadArgument(f"{directory} holds another suite: choose a new directory")


def _fetch_error(reason: str) -> ClusterError:
    return ClusterError(
        f"the results of the Ray job cannot be fetched now: {reason} Once its node responds, "
        "rerun the command with --job"
    )


def _first_line(error: BaseException) -> str:
    return str(error).partition("\n")[0]
