"""What works for a cloud's own tools works for archives, inputs and outputs."""

import asyncio
import datetime
import ipaddress
import json
import os
import ssl
import traceback
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

import raycons
from raycons.errors import ArchiveError, BadArgument, RayconsError
from raycons.features.archive.core.contract import Unreachable
from raycons.features.archive.credentials import secrets_for
from raycons.features.archive.settings import address
from raycons.features.archive.stores import cloud, open_bucket
from raycons.features.buckets import aws, azure, stores
from raycons.features.jobs.input_files import listing
from raycons.features.jobs.map_batches.output import open_output
from tests.features.archive.mock_server import Exchange, MockServer, mock_server

S3, AZURE, GCS = "s3://bucket/ml", "az://container/ml", "gs://bucket/ml"
KEY = "a2V5IG9mIHRoZSB0ZXN0"
PROFILE = "[default]\naws_access_key_id = {}\naws_secret_access_key = a secret\n"
Set = Callable[..., None]


@pytest.fixture
def variables(server: MockServer, monkeypatch: pytest.MonkeyPatch) -> Set:
    """Sets variables; None removes one."""

    def change(**values: object) -> None:
        for name, value in values.items():
            if value is None:
                monkeypatch.delenv(name)
            else:
                monkeypatch.setenv(name, str(value))

    return change


def read(url: str) -> bytes | None:
    return asyncio.run(open_bucket(url).get("key"))


# --- AWS ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "endpoint", ["endpoint_url = {}", "services = own\n[services own]\ns3 =\n  endpoint_url = {}"]
)
def test_a_profile_counts_although_the_keys_are_in_the_environment(
    server: MockServer, variables: Set, tmp_path: Path, endpoint: str
) -> None:
    variables(AWS_ENDPOINT_URL=None)
    (tmp_path / "config").write_text(
        f"[default]\nregion = eu-west-1\n{endpoint.format(server.url)}"
    )
    options = {"client_options": {}}
    aws.add_for_s3(options)
    assert options["endpoint"] == server.url  # before any request
    assert read(S3) == b"content"
    assert [each.signer for each in server.seen] == [("first", "eu-west-1")]


def test_the_region_of_a_bucket_is_found_once_for_archives_and_inputs(server: MockServer) -> None:
    def answer(each: Exchange) -> None:
        if each.signer[1] == "ap-south-1":
            each.reply(body=b"content")
        else:
            each.reply(301, x_amz_bucket_region="ap-south-1")

    server.answer = answer
    assert read(S3) == b"content"
    assert [each.size for each in raycons.files(f"{S3}/key")] == [7]
    assert [each.path for each in server.seen if each.signer[1] != "ap-south-1"] == ["/bucket"]


def test_at_aws_the_region_of_the_bucket_counts_and_not_that_of_the_user(
    variables: Set, monkeypatch: pytest.MonkeyPatch
) -> None:
    variables(AWS_ENDPOINT_URL=None, AWS_REGION="eu-west-1")
    regions = {"https://s3.eu-west-1.amazonaws.com/far": "us-west-2"}
    monkeypatch.setattr(aws, "find_region", lambda url, options: regions.get(url, ""))
    for bucket, region in (("far", "us-west-2"), ("unknown", "eu-west-1")):
        options = {"client_options": {}}
        assert (aws.add_for_s3(options, bucket=bucket), options["region"]) == ("AWS", region)


def test_a_region_that_was_not_found_during_an_outage_is_found_later(server: MockServer) -> None:
    server.answer = lambda each: each.refuse(503, "SlowDown")
    bucket = open_bucket(S3)
    server.answer = lambda each: each.reply(
        200 if each.signer[1] == "ap-south-1" else 301, x_amz_bucket_region="ap-south-1"
    )
    assert asyncio.run(bucket.get("key")) == b""


def test_a_profile_may_put_the_bucket_into_the_name_of_the_host(
    variables: Set, tmp_path: Path
) -> None:
    variables(AWS_ENDPOINT_URL="http://localhost:9", AWS_REGION="eu-west-1")
    (tmp_path / "config").write_text("[default]\ns3 =\n  addressing_style = virtual")
    bucket = open_bucket(S3)
    assert bucket._store.config["endpoint"] == "http://bucket.localhost:9"
    assert bucket.server == "127.0.0.1:9"


@pytest.mark.parametrize(
    ("endpoint", "bucket"), [("http://127.0.0.1:9", "bucket"), ("https://localhost:9", "a.b")]
)
def test_a_bucket_that_cannot_be_part_of_the_name_of_the_host_stays_in_the_path(
    variables: Set, tmp_path: Path, endpoint: str, bucket: str
) -> None:
    variables(AWS_ENDPOINT_URL=endpoint, AWS_REGION="eu-west-1")
    (tmp_path / "config").write_text("[default]\ns3 =\n  addressing_style = virtual")
    assert open_bucket(f"s3://{bucket}/ml")._store.config["endpoint"] == endpoint


def own_authority(folder: Path) -> ssl.SSLContext:
    """Writes `authority.pem`, and returns the context of a server with a certificate of it."""
    signer, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(1)

    def certificate(name: str, of: ec.EllipticCurvePrivateKey, extension: object) -> bytes:
        names = (x509.Name.from_rfc4514_string(f"CN={each}") for each in ("authority", name))
        made = x509.CertificateBuilder(*names, of.public_key(), len(name), now - day, now + day)
        signed = made.add_extension(extension, False).sign(signer, hashes.SHA256())
        return signed.public_bytes(serialization.Encoding.PEM)

    host = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    private = key.private_bytes(*form, serialization.NoEncryption())
    authority = certificate("authority", signer, x509.BasicConstraints(True, None))
    (folder / "authority.pem").write_bytes(authority)
    (folder / "own.pem").write_bytes(certificate("s3", key, host) + private)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "own.pem")
    return context


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "AWS_ALLOW_INVALID_CERTIFICATES", "ca_bundle"]
)
def test_a_private_authority_is_trusted_once_it_is_named(
    variables: Set, tmp_path: Path, name: str
) -> None:
    with mock_server(own_authority(tmp_path)) as server:
        variables(AWS_ENDPOINT_URL=server.url)
        with pytest.raises(ArchiveError, match=r"not trusted \(Unknown.*AWS_CA_BUNDLE") as raised:
            read(S3)
        assert not isinstance(raised.value, Unreachable)
        if name.isupper():
            variables(**{name: "true" if "INVALID" in name else tmp_path / "authority.pem"})
        else:
            (tmp_path / "config").write_text(f"[default]\n{name} = {tmp_path}/authority.pem")
        assert read(S3) == b"content"


def test_the_options_of_the_client_in_the_environment_count(
    server: MockServer, variables: Set
) -> None:
    with mock_server() as proxy:
        variables(AWS_PROXY_URL=proxy.url, AWS_USER_AGENT="mine", AWS_REGION="eu-west-1")
        read(S3)
    assert [each.headers["User-Agent"] for each in proxy.seen] == ["mine"] and not server.seen


# --- renewal --------------------------------------------------------------------------------------


def accept_only(server: MockServer, key: str) -> None:
    server.answer = lambda each: (
        each.reply() if each.signer[0] == key else each.refuse(400, "ExpiredToken")
    )


def test_keys_that_are_renewed_in_the_file_are_used(
    server: MockServer, variables: Set, tmp_path: Path
) -> None:
    variables(AWS_ACCESS_KEY_ID=None, AWS_SECRET_ACCESS_KEY=None)
    (tmp_path / "credentials").write_text(PROFILE.format("old"))
    bucket = open_bucket(S3)
    asyncio.run(bucket.put("key", b""))
    (tmp_path / "credentials").write_text(PROFILE.format("new"))
    assert bucket._store.credential_provider()["access_key_id"] == "new"  # at obstore's next look
    accept_only(server, "new")
    asyncio.run(bucket.put("key", b""))  # and at once, if the old ones are refused


def test_offered_keys_are_used_only_while_the_own_are_refused(
    server: MockServer, variables: Set
) -> None:
    variables(AWS_SESSION_TOKEN="of the first")
    bucket = open_bucket(S3, {"AWS_ACCESS_KEY_ID": "second", "AWS_SECRET_ACCESS_KEY": "another"})
    asyncio.run(bucket.put("key", b""))
    assert server.seen[-1].signer[0] == "first"
    accept_only(server, "second")
    asyncio.run(bucket.put("key", b""))
    assert "x-amz-security-token" not in server.seen[-1].headers
    accept_only(server, "first")
    asyncio.run(bucket.put("key", b""))


@pytest.mark.slow
@pytest.mark.parametrize("own", ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"])
def test_the_keys_of_one_server_are_never_sent_to_another(
    server: MockServer, variables: Set, own: str
) -> None:
    variables(AWS_REGION="eu-west-1", **{own: server.url})
    accept_only(server, "second")
    keys = {"AWS_ACCESS_KEY_ID": "second", "AWS_SECRET_ACCESS_KEY": "another"}
    with mock_server() as private:
        bucket = open_bucket(S3, secrets_for(S3, keys | {"AWS_ENDPOINT_URL": private.url}))
        with pytest.raises(ArchiveError, match=f"last start used 127.0.0.1:{private.server_port}"):
            asyncio.run(bucket.put("key", b""))
    assert {each.signer[0] for each in server.seen} == {"first"} and not private.seen
    bucket = open_bucket(S3, secrets_for(S3, keys | {"AWS_ENDPOINT_URL": server.url}))
    asyncio.run(bucket.put("key", b""))


def test_an_offered_signature_replaces_a_key_but_never_the_server(
    server: MockServer, variables: Set, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cloud, "LOOK_S", 0.0)
    own = f"AccountName=me;AccountKey={KEY};BlobEndpoint={server.url}/me"
    variables(AZURE_STORAGE_CONNECTION_STRING=own, AZURE_STORAGE_ENDPOINT=None)
    server.answer = lambda each: each.reply(200 if "sig=new" in each.path else 403)
    signed, offered = "SharedAccessSignature=sv=1&sig=new;BlobEndpoint={}/me", {}
    bucket = open_bucket(AZURE, offered)
    with mock_server() as other:
        offered["AZURE_STORAGE_CONNECTION_STRING"] = signed.format(other.url)
        with pytest.raises(ArchiveError, match="403"):
            asyncio.run(bucket.get("key"))
    offered["AZURE_STORAGE_CONNECTION_STRING"] = signed.format(server.url)
    assert asyncio.run(bucket.get("key")) == b"" and not other.seen


@pytest.mark.slow
@pytest.mark.parametrize("url", [S3, AZURE])
@pytest.mark.parametrize("is_answered", [True, False])
def test_no_error_shows_a_secret(
    server: MockServer, variables: Set, url: str, is_answered: bool
) -> None:
    secret = "hunter" + "2"
    variables(AWS_SESSION_TOKEN=secret, AZURE_STORAGE_SAS_TOKEN=f"sv=1&sig={secret}")
    variables(AZURE_STORAGE_ACCOUNT="me")
    echo = f"<Token-0>{secret}</Token-0>"  # as S3 does
    server.answer = lambda each: is_answered and each.refuse(400, "ExpiredToken", echo)
    uses = read, lambda url: raycons.files(f"{url}/*"), lambda url: open_output(url).store.list()
    for use in uses:
        with pytest.raises(RayconsError, match="cannot be") as raised:
            use(url)
        assert secret not in "".join(traceback.format_exception(raised.value))


@pytest.mark.parametrize("name", ["AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"])
def test_a_key_that_ends_with_a_line_break_is_named(name: str) -> None:
    given = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9", "AWS_REGION": "a", "AWS_ACCESS_KEY_ID": "a"}
    with pytest.raises(ValueError, match=f"^{name} has a line break"):
        stores.open_with(S3, given | {name: "from a file\n"})


# --- Azure ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("url", "given"),
    [
        (AZURE, {"AZURE_STORAGE_ACCOUNT": "me", "AZURE_STORAGE_KEY": KEY}),
        (AZURE, {"AZURE_STORAGE_ACCOUNT_NAME": "me", "AZURE_STORAGE_ACCOUNT_KEY": KEY}),
        (AZURE, {"AZURE_STORAGE_CONNECTION_STRING": f"AccountName=me;AccountKey={KEY}"}),
        ("abfss://container@me.dfs.core.windows.net/ml", {"AZURE_STORAGE_KEY": KEY}),
    ],
)
def test_azures_usual_variables_and_addresses(
    server: MockServer, variables: Set, url: str, given: dict[str, str]
) -> None:
    variables(**given)
    assert read(address(url)) == b"content"
    assert [each.size for each in raycons.files(f"{url}/key")] == [7]
    assert {each.path for each in server.seen} == {"/me/container/ml/key"}
    assert all(each.headers["Authorization"].startswith("SharedKey me:") for each in server.seen)


@pytest.mark.parametrize(
    ("connection_string", "account", "expected"),
    [
        ("UseDevelopmentStorage=true", "devstoreaccount1", "127.0.0.1:10000"),
        (f"AccountName=me;AccountKey={KEY};BlobEndpoint=http://private/me", "other", "private/me"),
    ],
)
def test_a_connection_string_counts_before_the_account_of_az(
    connection_string: str, account: str, expected: str
) -> None:
    given = {"AZURE_STORAGE_CONNECTION_STRING": connection_string, "AZURE_STORAGE_ACCOUNT": account}
    assert azure.add_for_azure({"client_options": {}}, given, "container") == expected


def test_the_endpoint_of_one_account_is_not_used_for_another() -> None:
    given = {"AZURE_STORAGE_ACCOUNT": "me", "AZURE_STORAGE_ENDPOINT": "http://private/me"}
    options, host = {"client_options": {}}, "you.blob.core.windows.net"
    azure.add_for_azure(options, given | {"AZURE_STORAGE_TOKEN": "for both"}, f"container@{host}")
    assert options["endpoint"] == f"https://{host}"


@pytest.mark.parametrize("user", ["key:hunter2", "hunter2=", "container:hunter2"])
def test_only_a_container_may_stand_before_the_account(user: str) -> None:
    for spell in (address, listing.address):
        with pytest.raises(BadArgument, match="credentials") as raised:
            spell(f"abfss://{user}@me.dfs.core.windows.net/ml")
        assert "hunter2" not in str(raised.value)


@pytest.mark.usefixtures("processes")
def test_a_login_of_azures_command_line_is_used(
    server: MockServer, variables: Set, tmp_path: Path
) -> None:
    token = json.dumps({"accessToken": "of-az", "expires_on": 4_000_000_000})
    (tmp_path / "az").write_text(f"#!/bin/sh\necho '{token}'\n")
    (tmp_path / "az").chmod(0o700)
    variables(PATH=f"{tmp_path}:{os.environ['PATH']}", AZURE_MSI_ENDPOINT=None)
    variables(AZURE_STORAGE_ACCOUNT="me", AZURE_TOKEN_CREDENTIALS="dev")  # not the host's identity
    bucket = open_bucket(AZURE)
    assert bucket._store.credential_provider is not None  # before any request
    asyncio.run(bucket.get("key"))
    assert server.seen[-1].headers["Authorization"] == "Bearer of-az"


# --- Google ---------------------------------------------------------------------------------------


@pytest.mark.slow
def test_googles_federated_credentials_are_exchanged_for_a_token(
    server: MockServer, variables: Set, tmp_path: Path
) -> None:
    (tmp_path / "token").write_text("of-kubernetes")
    federated = {
        "type": "external_account",
        "audience": "pool",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": f"{server.url}/token",
        "credential_source": {"file": str(tmp_path / "token")},
    }
    (tmp_path / "federated.json").write_text(json.dumps(federated))
    variables(GOOGLE_APPLICATION_CREDENTIALS=tmp_path / "federated.json")
    token = json.dumps({"access_token": "of-google", "expires_in": 3600}).encode()
    server.answer = lambda each: each.reply(body=token if b"of-kubernetes" in each.body else b"1")
    assert read(GCS) == b"1"
    assert server.seen[-1].headers["Authorization"] == "Bearer of-google"

    server.answer = lambda each: each.reply(400, b'{"error": "invalid_grant"}')
    with pytest.raises(ArchiveError, match="invalid_grant") as raised:
        read(GCS)
    assert not isinstance(raised.value, Unreachable)


def test_googles_emulator_needs_no_credentials(server: MockServer, variables: Set) -> None:
    variables(GOOGLE_BASE_URL=None, STORAGE_EMULATOR_HOST=server.url.removeprefix("http://"))
    bucket = open_bucket(GCS)
    assert bucket._store.config["base_url"] == server.url  # before any request
    assert asyncio.run(bucket.get("key")) == b"content"
    assert [each.headers["Authorization"] for each in server.seen] == [None]
