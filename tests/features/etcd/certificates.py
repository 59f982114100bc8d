"""Makes certificates for tests of TLS."""

import datetime
import ipaddress
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

PEM = serialization.Encoding.PEM


class Pair(NamedTuple):
    """The paths of a certificate and its key."""

    certificate: str
    key: str


class Authority:
    """Signs certificates that are good for clients, and for servers on loopback."""

    def __init__(self, folder: Path, name: str = "authority") -> None:
        self._folder, self._name = folder, name
        self._key = ec.generate_private_key(ec.SECP256R1())
        usage = x509.KeyUsage(True, False, False, False, False, True, True, False, False)
        constraints = x509.BasicConstraints(ca=True, path_length=0)
        self.certificate = self._write(name, self._key, constraints, usage).certificate

    def issue(self, common_name: str) -> Pair:
        hosts = [x509.DNSName("localhost"), x509.IPAddress(ipaddress.ip_address("127.0.0.1"))]
        key = ec.generate_private_key(ec.SECP256R1())
        return self._write(common_name, key, x509.SubjectAlternativeName(hosts))

    def _write(
        self, name: str, key: ec.EllipticCurvePrivateKey, *extensions: x509.ExtensionType
    ) -> Pair:
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, self._name)]),
            subject_name=x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]),
            public_key=key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now - day,
            not_valid_after=now + day,
        )
        for extension in (
            *extensions,
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
        ):
            builder = builder.add_extension(extension, isinstance(extension, x509.BasicConstraints))
        pair = Pair(*(str(self._folder / f"{self._name}-{name}.{end}") for end in ("crt", "key")))
        Path(pair.certificate).write_bytes(
            builder.sign(self._key, hashes.SHA256()).public_bytes(PEM)
        )
        plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        Path(pair.key).write_bytes(key.private_bytes(PEM, *plain))
        return pair
