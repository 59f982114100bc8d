"""TLS in memory: encrypts and decrypts bytes, and does no I/O.

The event loop's own TLS would hide a connection until its handshake is complete, and keep a buffer
of 256 KiB for it. Here, the limits on connections and memory apply from the first byte.
"""

import contextlib
import ssl
from typing import Any, NamedTuple

from raycons.errors import BadArgument

_PART_BYTES = 16384  # a `MemoryBIO` keeps the most memory that it ever needed


class TlsFiles(NamedTuple):
    """The paths of the PEM files of a server."""

    certificate: str
    key: str
    # With it, clients must show a certificate that this authority has signed.
    client_authority: str | None = None


def server_context(tls: TlsFiles) -> ssl.SSLContext:
    """Load the files. Raises `BadArgument` if they cannot be used."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.set_alpn_protocols(["h2", "http/1.1"])
    try:
        # Without a password, OpenSSL would ask for one at the terminal.
        context.load_cert_chain(tls.certificate, tls.key, password="")
    except (OSError, ValueError) as error:
        raise BadArgument(
            f"cannot use the certificate {tls.certificate} with the key {tls.key} ({error}); "
            "expected a matching pair of PEM files, with no password on the key"
        ) from error
    if tls.client_authority is not None:
        context.verify_mode = ssl.CERT_REQUIRED
        try:
            context.load_verify_locations(tls.client_authority)
        except (OSError, ValueError) as error:
            raise BadArgument(
                f"cannot use the authority {tls.client_authority} ({error}); expected a PEM file "
                "with the CA certificate that signed the client certificates"
            ) from error
    return context


class TlsChannel:
    """The encryption of one connection."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self.ended = False  # by the client, or by an error
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)

    def decrypt(self, data: bytes) -> bytes:
        """The plain text that these bytes complete. Call `encrypt` soon: it may have a reply."""
        parts = []
        for start in range(0, len(data), _PART_BYTES):
            self._incoming.write(data[start : start + _PART_BYTES])
            try:
                while part := self._tls.read(_PART_BYTES):
                    parts.append(part)
            except ssl.SSLWantReadError:
                continue
            except ssl.SSLError:
                pass  # the alert that explains it waits for `encrypt`
            self.ended = True
            break
        return b"".join(parts)

    def encrypt(self, data: bytes, last: bool) -> bytes:
        """The bytes to send: those of the handshake, of `data`, and of the end if it is `last`."""
        parts = []
        try:
            for start in range(0, len(data), _PART_BYTES):
                self._tls.write(data[start : start + _PART_BYTES])
                parts.append(self._outgoing.read())
        except ssl.SSLError:
            self.ended = True
        if last:
            with contextlib.suppress(ssl.SSLError):  # the client's own end is not awaited
                self._tls.unwrap()
        return b"".join([*parts, self._outgoing.read()])

    @property
    def client_common_name(self) -> str | None:
        """The common name in the client's verified certificate; the last of several, as in Go."""
        certificate: Any = self._tls.getpeercert() or {}
        parts = [part for parts in certificate.get("subject", ()) for part in parts]
        return dict(parts).get("commonName")
