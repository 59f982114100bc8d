"""`raycons etcd`, and the options of gateways, which `raycons up` has too."""

import contextlib
import functools
import signal
import time
from collections.abc import Callable
from typing import Any, NoReturn

import click

from raycons.cli.output import Format, emit, format_option
from raycons.cli.session import connected, running_option
from raycons.features.etcd.settings import EtcdSettings, check_etcd_settings

_DEFAULTS = EtcdSettings()

# The flag of each field of `EtcdSettings` besides the address, and its arguments for click.
_OPTIONS: dict[str, tuple[str, dict[str, Any]]] = {
    "users": (
        "users",
        {"metavar": "FILE", "help": "Allow only these users: one name:password per line."},
    ),
    "certificate": ("certificate", {"metavar": "FILE", "help": "Use TLS, with this certificate."}),
    "key": ("key", {"metavar": "FILE", "help": "The certificate's private key."}),
    "client_authority": (
        "client-authority",
        {"metavar": "FILE", "help": "Require client certificates signed by this CA."},
    ),
    "advertise": (
        "advertise",
        {
            "metavar": "URL",
            "multiple": True,
            "help": "A URL to advertise in the member list; repeatable.",
        },
    ),
    "max_txn_ops": (
        "max-txn-ops",
        {
            "type": int,
            "help": (
                f"The maximum number of operations in a txn.  [default: {_DEFAULTS.max_txn_ops}]"
            ),
        },
    ),
    "progress_s": (
        "progress-interval",
        {
            "type": float,
            "help": f"Seconds between progress notifications.  [default: {_DEFAULTS.progress_s:g}]",
        },
    ),
}


def _address(context: click.Context, option: click.Parameter, value: str | None) -> dict[str, Any]:
    """[HOST:]PORT as fields of `EtcdSettings`."""
    if value is None:
        return {}
    host, _, port = value.rpartition(":")
    is_ambiguous = ":" in host and not (host.startswith("[") and host.endswith("]"))
    if not port.isdecimal() or is_ambiguous or value.startswith(":"):
        raise click.BadParameter(f"{value!r}: expected 2379, 0.0.0.0:2379 or [::1]:2379")
    return {"host": host.strip("[]") or _DEFAULTS.host, "port": int(port)}


def gateway_options(
    flag: str, prefix: str, **of_flag: Any
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """The options of a gateway: `flag` for its address, and the others behind `prefix`.

    The command gets them as one argument, `etcd`: its settings, or None without an address.
    """
    options = [
        click.option(flag, "address", metavar="[HOST:]PORT", callback=_address, **of_flag),
        *(click.option(prefix + name, field, **more) for field, (name, more) in _OPTIONS.items()),
        click.option(
            "--insecure",
            is_flag=True,
            default=None,
            help="Serve the etcd protocol to other hosts without authenticating them.",
        ),
    ]

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(command)
        def with_settings(address: dict[str, Any], **arguments: Any) -> None:
            given = {field: arguments.pop(field) for field in (*_OPTIONS, "insecure")}
            chosen = {field: value for field, value in given.items() if value not in (None, ())}
            if chosen and not address:
                raise click.UsageError(f"--insecure and the options {prefix}... need {flag} PORT")
            command(**arguments, etcd=EtcdSettings(**address, **chosen) if address else None)

        decorated: Callable[..., None] = with_settings
        for option in reversed(options):
            decorated = option(decorated)
        return decorated

    return decorate


@click.command("etcd")
@running_option
@gateway_options(
    "--listen",
    "--",
    default=f"{_DEFAULTS.host}:{_DEFAULTS.port}",
    show_default=True,
    help="The address to listen on; port 0 picks a free port.",
)
@format_option
def command(name: str | None, etcd: EtcdSettings, form: Format) -> None:
    """Serve the etcd protocol from this host until interrupted.

    The gateway keeps running across cluster restarts. To run gateways as part of the cluster, on
    all of its hosts, use `raycons up --etcd`.
    """
    check_etcd_settings(etcd)
    with contextlib.suppress(KeyboardInterrupt):  # the usual end
        _interrupt_at_sigterm()
        _serve(name, etcd, form)


def _serve(name: str | None, settings: EtcdSettings, form: Format) -> NoReturn:
    from raycons.features.api.arguments import with_absolute_paths
    from raycons.features.etcd.hosting.process import (
        POLL_S,
        ClusterMonitor,
        fetch_cluster_spec,
        listen,
    )
    from raycons.runtime.client.background import background

    settings = with_absolute_paths(settings)
    with connected(name) as cluster:
        cluster_spec = background().run(fetch_cluster_spec(cluster.name))
    _interrupt_at_sigterm()
    listening = background().run(listen(cluster_spec, settings, beside_members=False))
    try:
        lookout, url = ClusterMonitor(cluster_spec, listening.client), listening.gateway.url
        emit({"name": cluster_spec.name, "url": url}, form, url)
        while True:
            time.sleep(POLL_S)
            background().run(lookout.poll())
            _interrupt_at_sigterm()
    finally:
        background().run(listening.close())


def _interrupt_at_sigterm() -> None:
    """Ray installs a handler of its own whenever this process joins one."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
