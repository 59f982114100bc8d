"""An archiver whose bucket is busy, hangs, lets its keys expire, and is copied."""

import os
import re
from urllib.parse import parse_qs, urlsplit

import pytest

import raycons
from raycons.features.archive.progress import ProgressDisplay
from raycons.features.archive.running import actor
from tests.features.archive.mock_server import Exchange, MockServer, mock_server
from tests.features.archive.on_ray.losses import lose_everything
from tests.runtime.cluster.cluster_factory import ClusterFactory
from tests.waiting import eventually

URL = "s3://bucket/ml"


class S3:
    """One bucket in memory, for one key."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.key = "first"

    def __call__(self, each: Exchange) -> None:
        parts = urlsplit(each.path)
        name = parts.path.removeprefix("/bucket").lstrip("/")
        if each.signer[0] != self.key:
            each.refuse(400, "ExpiredToken")
        elif each.command == "PUT" and each.headers["If-None-Match"] and name in self.objects:
            each.refuse(412, "PreconditionFailed")
        elif each.command == "PUT":
            self.objects[name] = each.body
            each.reply()
        elif each.command == "POST":
            keys = re.findall(r"<Key>(.*?)</Key>", each.body.decode())
            for key in keys:
                self.objects.pop(key, None)
            deleted = "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys)
            each.reply(body=f"<DeleteResult>{deleted}</DeleteResult>".encode())
        elif not name:
            each.reply(body=self._listing(parse_qs(parts.query)["prefix"][0]))
        elif name in self.objects:
            each.reply(body=self.objects[name])
        else:
            each.refuse(404, "NoSuchKey")

    def _listing(self, prefix: str) -> bytes:
        listed = (
            f"<Contents><Key>{name}</Key><Size>{len(content)}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for name, content in [*self.objects.items()]
            if name.startswith(prefix)
        )
        return f"<ListBucketResult>{''.join(listed)}</ListBucketResult>".encode()


@pytest.fixture
def s3(server: MockServer, monkeypatch: pytest.MonkeyPatch) -> S3:
    """Each archiver gets the present settings of AWS, as from the environment of its Ray."""
    monkeypatch.setenv("AWS_REGION", "eu-west-1")
    settings = {name: value for name, value in os.environ.items() if name.startswith("AWS_")}
    monkeypatch.setattr(actor, "worker_runtime_env", lambda: {"env_vars": settings})
    server.answer = bucket = S3()
    return bucket


@pytest.mark.long
def test_a_start_outlasts_a_busy_bucket_and_a_later_one_brings_new_keys(
    s3: S3, server: MockServer, cluster_factory: ClusterFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    said: list[str] = []
    monkeypatch.setattr(ProgressDisplay, "say", lambda display, what: said.append(what))
    waits = f"waits, because the archive {URL} cannot be listed: SlowDown"
    server.answer = lambda each: s3(each) if waits in str(said) else each.refuse(503, "SlowDown")
    cluster = cluster_factory.start(archive=URL, replicas=1)
    assert "was created" in said[-1]

    s3.key = "second"
    cluster.kv().put("a", b"1")
    eventually(
        lambda: "ExpiredToken" in cluster.status().archive.trouble, within_s=60, what="the cause"
    )
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "second")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "the second secret")
    cluster_factory.start(archive=URL)
    cluster.sync(timeout=60)
    assert cluster.status().archive.run == 1
    assert not any(b"second secret" in content for content in [*s3.objects.values()])

    raycons.stop(cluster_factory.name, destroy=True)  # by an archiver that has the old keys
    assert all(name.startswith("ml/claims/") for name in s3.objects)


@pytest.mark.long
def test_a_bucket_that_hangs_is_named_and_its_copy_is_refused(
    s3: S3, server: MockServer, cluster_factory: ClusterFactory
) -> None:
    hung: list[None] = []
    server.answer = lambda each: s3(each) if hung else (hung.append(None), each.hang())
    cluster = cluster_factory.start(archive=URL, replicas=1)
    server.answer = Exchange.hang
    cluster.kv().put("a", b"1")
    cause = eventually(lambda: cluster.status().archive.trouble, within_s=60, what="the cause")
    assert "answer" in cause
    server.answer = s3
    cluster.sync(timeout=120)
    lose_everything(cluster_factory)

    with mock_server() as other:
        other.answer = s3
        actor.worker_runtime_env()["env_vars"]["AWS_ENDPOINT_URL"] = other.url
        with pytest.raises(raycons.ArchiveError, match=rf"read at 127.0.0.1:{other.server_port}"):
            cluster_factory.start(archive=URL)
        moved = cluster_factory.start(archive=raycons.ArchiveSettings(URL, moved=True))
        assert moved.kv().get("a") == b"1"
        raycons.stop(cluster_factory.name, destroy=True)
