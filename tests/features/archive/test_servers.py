"""Archives, inputs and outputs on three real servers, set up as for each one's own tools."""

import asyncio
import json
import os
import re
import secrets
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from raycons.features.archive.core.retrying import Retrying
from raycons.features.archive.running.tasks import Tasks
from raycons.features.archive.settings import address
from raycons.features.archive.stores import open_bucket
from raycons.features.buckets.stores import open_store
from raycons.features.jobs.map_batches.output import open_output
from raycons.lab.bench.archive.minio import BUCKET, S3Server
from tests.cli.sandbox import Sandbox
from tests.docs.pages import read
from tests.features.archive import servers, test_stores
from tests.features.archive.minio import MinIO
from tests.features.archive.test_programs import lose_disks, run
from tests.features.jobs.input_files import test_files
from tests.features.jobs.map_batches.test_stores import check_contract

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

JOB = """
import raycons
cluster = raycons.start("ml", archive="{url}/archive", replicas=1)
double = lambda batch: {{"n": 2 * batch["n"]}}
cluster.map_batches("double", double, "{url}/in/*.parquet", output="{url}/out").watch()
print(cluster.kv().add("runs", 1))
"""


@pytest.fixture(scope="module", params=["MinIO", "SeaweedFS", "Azurite"])
def place(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, processes: None
) -> Iterator[tuple[str, dict[str, str]]]:
    """The address of a bucket, and the variables with which it is reached."""
    root = tmp_path_factory.mktemp("server")

    def in_profile(server: S3Server) -> tuple[str, dict[str, str]]:
        (root / "config").write_text(f"[default]\nendpoint_url = {server.endpoint}\n")
        keys = {"AWS_ACCESS_KEY_ID": server.key, "AWS_SECRET_ACCESS_KEY": server.secret}
        return f"s3://{BUCKET}", keys | {"AWS_CONFIG_FILE": str(root / "config")}

    if request.param == "MinIO":
        yield in_profile(request.getfixturevalue("minio"))
    elif request.param == "SeaweedFS":
        with servers.seaweedfs(root) as server:
            yield in_profile(server)
    else:
        with servers.azurite(root) as connection_string:
            url = f"abfss://{BUCKET}@{servers.ACCOUNT}.dfs.core.windows.net"
            yield url, {"AZURE_STORAGE_CONNECTION_STRING": connection_string}


@pytest.fixture
def url(place: tuple[str, dict[str, str]], monkeypatch: pytest.MonkeyPatch) -> str:
    """A new address, which this process can use."""
    for name, value in place[1].items():
        monkeypatch.setenv(name, value)
    return f"{place[0]}/{secrets.token_hex(4)}"


def test_the_contract_of_an_archives_bucket(url: str) -> None:
    bucket = open_bucket(address(url))
    assert bucket.server.startswith("127.0.0.1:")
    # A new SeaweedFS holds an early write for more than ten seconds. A start repeats it, too.
    asyncio.run(Retrying(bucket, Tasks(), 120).create("early", b"1"))
    test_stores.test_objects_are_written_listed_read_and_deleted(address(f"{url}/a"))
    test_stores.test_of_writers_that_race_for_a_name_one_wins(address(f"{url}/b"))


@pytest.mark.parametrize("limit", ["", "SMALL_BYTES", "MAX_REQUEST_BYTES"])
def test_the_contract_of_an_output(url: str, limit: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in {"SMALL_BYTES", limit} if limit else ():
        monkeypatch.setattr(f"raycons.features.jobs.map_batches.output.bucket.{name}", 1)
    store = open_output(address(url)).store
    listed = store.list  # SeaweedFS goes on listing a folder for a while after it became empty
    store.list = lambda: {name: tag for name, tag in listed().items() if tag or store.walk(name)}
    check_contract(store)


def test_patterns_of_inputs(url: str) -> None:
    store = open_store(address(url))
    place = test_files.Place(address(url), store.put, store.delete)
    test_files.Rules().test_patterns_folders_files_and_lists(place)


def test_a_job_over_files_continues_from_its_archive(
    url: str, place: tuple[str, dict[str, str]], sandbox: Sandbox
) -> None:
    sandbox.environment |= place[1]
    store, sink = open_store(address(url)), pa.BufferOutputStream()
    pq.write_table(pa.table({"n": range(100)}), sink)
    store.put("in/0.parquet", sink.getvalue().to_pybytes())
    first = run(sandbox, JOB.format(url=url))
    lose_disks(sandbox)
    second = run(sandbox, JOB.format(url=url))
    assert (first.stdout.split()[-1], second.stdout.split()[-1]) == ("1", "2")
    assert "continued from the archive" in second.stderr

    stored = {each["path"]: store.get(each["path"]).bytes() for each in store.list().collect()}
    names = sorted(name for name in stored if re.fullmatch(r"out/[^/]*\.parquet", name))
    output = pa.concat_tables(pq.read_table(pa.BufferReader(bytes(stored[name]))) for name in names)
    assert output["n"].to_pylist() == [*range(0, 200, 2)]
    secret = os.environ.get("AWS_SECRET_ACCESS_KEY") or re.findall("Key=(.*?);", str(place[1]))[0]
    files = [each for each in sandbox.root.rglob("*") if each.suffix in (".log", ".out", ".err")]
    logs = [each.read_bytes() for each in files if each.is_file()]
    assert logs
    assert not any(secret.encode() in bytes(each) for each in [*stored.values(), *logs])


def test_minio_accepts_the_manuals_rule_for_old_versions(
    minio: MinIO, monkeypatch: pytest.MonkeyPatch
) -> None:
    minio.use(monkeypatch)
    [rules] = re.findall(r"```json\n(.*?)```", read("docs/guides/archive.md"), re.DOTALL)
    client = servers.client_of(minio)
    client.create_bucket(Bucket="versions")
    client.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    client.put_bucket_lifecycle_configuration(
        Bucket="versions", LifecycleConfiguration=json.loads(rules)
    )
    test_stores.test_objects_are_written_listed_read_and_deleted("s3://versions/ml")
    assert not asyncio.run(open_bucket("s3://versions/ml").create("claims/1", b""))
