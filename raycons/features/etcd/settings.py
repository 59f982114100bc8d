"""The settings of a gateway."""

import ipaddress
from urllib.parse import urlsplit

import msgspec

from raycons.arguments import check_int, check_number
from raycons.errors import BadArgument


class EtcdSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The address and access settings of an etcd gateway. Files are read on the gateway's host."""

    port: int = 2379  # 0: any free one
    host: str = "127.0.0.1"  # "0.0.0.0": all addresses
    users: str | None = None  # a file with one `name:password` a line
    certificate: str | None = None  # with `key`: the files for TLS
    key: str | None = None
    client_authority: str | None = None  # clients must show a certificate that it has signed
    insecure: bool = False  # allows other hosts to connect without authentication
    advertise: tuple[str, ...] = ()  # the URLs of the gateways, for the list of members
    max_txn_ops: int = 128  # as etcd's flag
    progress_s: float = 600.0  # between two progress notices of a watch that asked for them

    @property
    def scheme(self) -> str:
        """The URL scheme."""
        return "https" if self.certificate else "http"

    @property
    def listens_everywhere(self) -> bool:
        """Whether `host` is a wildcard address."""
        return self.host in ("", "0.0.0.0", "::")

    def url(self, host: str, port: int) -> str:
        """Return the URL of a gateway with these settings on `host`.

        >>> EtcdSettings(host="::").url("fd00::1", 2379), EtcdSettings().url("10.0.0.1", 2379)
        ('http://[fd00::1]:2379', 'http://127.0.0.1:2379')
        """
        name = host if self.listens_everywhere else self.host
        return f"{self.scheme}://{f'[{name}]' if ':' in name else name}:{port}"


FILES = ("users", "certificate", "key", "client_authority")  # the fields that are paths
MAX_TXN_OPS = 2000  # a deletion may take two of the state machine's steps


def check_etcd_settings(settings: EtcdSettings) -> EtcdSettings:
    """Return valid settings, with plain numbers; raises BadArgument."""
    settings = msgspec.structs.replace(
        settings,
        port=check_int("port", settings.port, 0, 65535),
        max_txn_ops=check_int("max_txn_ops", settings.max_txn_ops, 1, MAX_TXN_OPS),
        progress_s=check_number(
            "progress_s", settings.progress_s, "0.1 seconds or more", least=0.1, below=1e9
        ),
    )
    try:
        msgspec.convert(msgspec.to_builtins(settings), EtcdSettings)
    except (TypeError, msgspec.ValidationError) as error:
        raise BadArgument(f"the settings for etcd's protocol: {error}") from None
    for name in FILES:
        if getattr(settings, name) == "":  # as from a variable that the shell does not have
            raise BadArgument(f"{name}='': expected the path of a file")
    if bool(settings.certificate) != bool(settings.key):
        raise BadArgument("TLS needs both a certificate and its key")
    if settings.client_authority and not settings.certificate:
        raise BadArgument("client certificates need TLS: also provide a certificate and its key")
    for url in settings.advertise:
        if not _is_url(url):
            raise BadArgument(f"advertise={url!r}: expected a URL such as http://10.0.0.1:2379")
    guarded = settings.users or settings.client_authority or settings.insecure
    if not guarded and not _is_loopback(settings.host):
        raise BadArgument(
            f"on {settings.host or 'all addresses'}, anyone who can reach the port could read and "
            "change everything, even with TLS: set users= or client_authority= in EtcdSettings, or "
            "pass the command line option of that name"
        )
    return settings


def _is_url(text: str) -> bool:
    try:
        return text.startswith(("http://", "https://")) and bool(urlsplit(text).hostname)
    except ValueError:
        return False


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
