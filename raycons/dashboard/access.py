"""Which requests the dashboard answers.

The token is the last folder of each URL, and all links are relative. So the page needs no cookie,
which a browser would also send to the servers of other users on other ports of the same host.
"""

import hmac
import ipaddress
import re
from collections.abc import Mapping
from typing import NamedTuple

from raycons.errors import BadArgument

TOKEN_VARIABLE = "RAYCONS_DASHBOARD_TOKEN"

_TOKEN = re.compile(r"[\w-]{16,}", re.ASCII)
_PORT = re.compile(r":\d+$")


class Access(NamedTuple):
    """The rules of one dashboard."""

    token: str
    hosts: frozenset[str] = frozenset()  # other names under which browsers reach it, in lower case
    read_only: bool = False

    def is_token(self, text: str) -> bool:
        """Whether this is the token; the time that it takes does not reveal a part of it."""
        return hmac.compare_digest(text.encode(errors="replace"), self.token.encode())

    def refuses_host(self, host: str) -> str:
        """The reason to refuse a request with this Host header, or "".

        Another site can point its own name at this address (DNS rebinding), but not an IP address.
        """
        name = _PORT.sub("", host.lower())
        if name == "localhost" or _address(name) or {name, host.lower()} & self.hosts:
            return ""
        return f"unknown host {host!r}; to allow it, start the dashboard with --allow-host"

    def refuses_change(self, headers: Mapping[str, str]) -> str:
        """The reason to refuse a POST with these headers, or "". Only browsers send an origin."""
        if self.read_only:
            return "this dashboard was started with --read-only"
        origin = headers.get("Origin")
        own = {headers.get("Host", "").lower(), *self.hosts}  # a proxy may replace the Host
        if origin is not None and origin.lower().partition("://")[2] not in own:
            return f"the request comes from {origin!r}; for a proxy, start with --allow-host"
        if headers.get("Sec-Fetch-Site", "same-origin") != "same-origin":
            return "the request comes from another origin"
        return ""


def check_token(token: str) -> str:
    """The token that a user has chosen; raises BadArgument."""
    if not _TOKEN.fullmatch(token):
        raise BadArgument(f"{TOKEN_VARIABLE} must have at least 16 letters, digits, '-' or '_'")
    return token


def is_loopback(host: str) -> bool:
    """Whether only this host reaches a server that listens there.

    >>> [is_loopback(host) for host in ("127.0.0.1", "::1", "localhost", "0.0.0.0", "", "head")]
    [True, True, True, False, False, False]
    """
    address = _address(host)
    return host == "localhost" or (address is not None and address.is_loopback)


def _address(name: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(name.removeprefix("[").removesuffix("]"))
    except ValueError:
        return None
