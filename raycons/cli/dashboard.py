"""`raycons dashboard`, and its part of `raycons demo --dashboard`."""

import asyncio
import contextlib
import os
import platform
import secrets
import signal
import ssl
from collections.abc import Coroutine
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import click

from raycons.cli.output import Format, format_option, json_line, note
from raycons.cli.session import configure_ray, connected, running_option
from raycons.dashboard.access import TOKEN_VARIABLE, Access, check_token, is_loopback
from raycons.errors import BadArgument, ClusterNotFound, Unavailable, Unsupported

LOOPBACK = "127.0.0.1"
PORT = 8266  # Ray's own dashboard has 8265

port_option = click.option(
    "--port",
    type=click.IntRange(0, 65535),
    help=f"The dashboard's port, or 0 for any free port. [default: {PORT}, if it is free]",
)
_file = click.Path(dir_okay=False, path_type=Path)


@click.command(name="dashboard")
@running_option
@click.option("--host", default=LOOPBACK, show_default=True, help="The address to listen on.")
@port_option
@click.option("--read-only", is_flag=True, help="Disable all actions.")
@click.option("--cert", type=_file, help="Serve TLS with this certificate, in PEM.")
@click.option(
    "--key", type=_file, help="The private key, if the certificate file does not include it."
)
@click.option("--insecure", is_flag=True, help="Listen beyond loopback without TLS.")
@click.option(
    "--allow-host",
    "hosts",
    multiple=True,
    metavar="NAME[:PORT]",
    help="A host name that browsers use to reach the dashboard, such as a proxy's.",
)
@format_option
def command(
    name: str | None,
    host: str,
    port: int | None,
    read_only: bool,
    cert: Path | None,
    key: Path | None,
    insecure: bool,
    hosts: tuple[str, ...],
    form: Format,
) -> None:
    """Serve a web dashboard for a cluster.

    It shows what is running, what is stuck, and which member is the leader. The command prints a
    URL with an access token, and runs until Ctrl-C. Set RAYCONS_DASHBOARD_TOKEN to choose the
    token.
    """
    check_extra()
    tls = _tls(cert, key)
    if not (tls or insecure or is_loopback(host)):
        raise BadArgument(
            f"on {host!r}, others on the network could read the token; pass --cert and --key, or "
            "--insecure, or omit --host and forward the port"
        )
    names = frozenset(each.lower() for each in (*hosts, _shown(host)))
    access = Access(_token(), names, read_only)
    _run(_serve(_cluster_name(name), access, host, port, tls, form))


def serve_demo(port: int | None, form: Format) -> int:
    """Run a cluster with some work in a Ray of its own, and serve its dashboard."""
    check_extra()
    configure_ray()
    from raycons.dashboard.demo import NAME, working
    from raycons.lab.bench.harness.arena import private_ray
    from raycons.lab.bench.harness.scratch import scratch_directory

    access = Access(_token())

    async def serve(root: Path) -> None:
        async with working(root):
            await _serve(NAME, access, LOOPBACK, port, None, form)

    note("starting Ray and three members with temporary data")
    with scratch_directory("demo") as root, private_ray():
        _run(serve(root))
    return 0


async def _serve(
    name: str, access: Access, host: str, port: int | None, tls: ssl.SSLContext | None, form: Format
) -> None:
    from raycons.dashboard.server import serving

    async with contextlib.AsyncExitStack() as stack:
        try:
            wanted = PORT if port is None else port
            port = await stack.enter_async_context(serving(name, access, host, wanted, tls))
        except Unavailable:
            if port is not None:
                raise
            port = await stack.enter_async_context(serving(name, access, host, 0, tls))
        url = f"{'https' if tls else 'http'}://{_shown(host)}:{port}/{access.token}/"
        click.echo(json_line({"url": url}) if form == "json" else url)
        note(f"serving the dashboard of cluster {name!r} at this URL; press Ctrl-C to stop")
        await asyncio.Event().wait()


def _run(serving: Coroutine[Any, Any, None]) -> None:
    """Run until SIGINT or SIGTERM, which are the usual end."""
    import uvloop

    async def run() -> None:
        task = asyncio.ensure_future(serving)
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)
        with contextlib.suppress(asyncio.CancelledError):
            await task

    uvloop.run(run())


def _cluster_name(name: str | None) -> str:
    """The name of the cluster. One that was named may be stopped: the page waits for it."""
    try:
        with connected(name) as cluster:
            return cluster.name
    except (ClusterNotFound, Unavailable) as error:
        if name is None:
            raise
        note(f"warning: {error}")
        return name


def check_extra() -> None:
    """Raise Unsupported unless the libraries of the dashboard are installed."""
    if not (find_spec("aiohttp") and find_spec("jinja2")):
        raise Unsupported("the dashboard needs an extra: pip install 'raycons[dashboard]'")


def _token() -> str:
    chosen = os.environ.get(TOKEN_VARIABLE)
    return check_token(chosen) if chosen else secrets.token_urlsafe(24)


def _tls(cert: Path | None, key: Path | None) -> ssl.SSLContext | None:
    if cert is None:
        if key is not None:
            raise click.UsageError("--key needs --cert")
        return None
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(cert, key)
    except OSError as error:  # also an SSLError
        raise BadArgument(
            f"cannot load the certificate {cert} with the key in {key or cert}: {error}"
        ) from error
    return context


def _shown(host: str) -> str:
    """The host in a URL."""
    if host in ("", "0.0.0.0", "::"):
        return platform.node()
    return f"[{host}]" if ":" in host else host
