"""The files for Ray's cluster launcher: Ray accepts them, and their commands exist."""

import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from ray.autoscaler._private.util import prepare_config, validate_config

from raycons.errors import BadArgument
from raycons.runtime.cluster.eligibility import MARKET
from raycons.runtime.store.directory import replica_path
from tests.deploy.commands import check, mentioned

ROOT = Path(__file__).parents[2]
FILES = ("cluster.yaml", "deploy/machines.yaml")


@pytest.fixture(params=FILES)
def text(request: pytest.FixtureRequest) -> str:
    return (ROOT / request.param).read_text()


@pytest.mark.slow
def test_ray_accepts_the_file_and_keeps_two_workers_for_replicas(text: str) -> None:
    prepared: dict[str, Any] = prepare_config(yaml.safe_load(text))
    validate_config(prepared)
    workers = [
        (kind["min_workers"], kind["max_workers"])
        for kind in prepared["available_node_types"].values()
        if kind["min_workers"]
    ]
    assert workers == [(2, 2)]
    kinds = prepared["available_node_types"].values()
    assert prepared["max_workers"] == sum(kind["max_workers"] for kind in kinds)


def test_spot_workers_scale_from_zero_and_leave_no_disks() -> None:
    prepared = prepare_config(yaml.safe_load((ROOT / "cluster.yaml").read_text()))
    spot = prepared["available_node_types"]["spot"]
    assert spot["min_workers"] == 0 < spot["max_workers"]
    assert spot["labels"][MARKET] == "spot"
    assert spot["node_config"]["InstanceMarketOptions"] == {"MarketType": "spot"}
    assert spot["node_config"]["BlockDeviceMappings"][0]["Ebs"]["DeleteOnTermination"]


def test_the_commands_at_its_head_exist(text: str) -> None:
    lines = mentioned(text.partition("cluster_name:")[0])
    assert {"up", "job", "down"} <= {line.split()[1] for line in lines}
    for line in lines:
        check(line)


def test_ray_knows_the_options_that_it_is_started_with(text: str) -> None:
    prepared = prepare_config(yaml.safe_load(text))
    for role in ("head", "worker"):
        *_, start = prepared[f"{role}_start_ray_commands"]
        environment, _, line = start.rpartition(";")
        assert ". ~/raycons/deploy/ray.env" in environment
        check(line.replace("$RAY_HEAD_IP", "192.0.2.1"))


def test_the_head_can_start_workers_with_what_it_may_ask() -> None:
    """Its role may not read the parameter store, which resolves image names."""
    prepared = prepare_config(yaml.safe_load((ROOT / "cluster.yaml").read_text()))
    for kind in prepared["available_node_types"].values():
        assert not kind["node_config"]["ImageId"].startswith("resolve:")


def test_all_hosts_can_read_tables_in_a_private_bucket() -> None:
    prepared = prepare_config(yaml.safe_load((ROOT / "cluster.yaml").read_text()))
    assert any("raycons[data," in line for line in prepared["setup_commands"])
    resources = yaml.safe_load((ROOT / "deploy/aws-roles.yaml").read_text())["Resources"]
    parts = {name: it["Properties"] for name, it in resources.items()}
    by_profile = {
        it["InstanceProfileName"]: it["Roles"][0]["Ref"] for it in parts.values() if "Roles" in it
    }
    roles = {
        name: by_profile[kind["node_config"]["IamInstanceProfile"]["Name"]]
        for name, kind in prepared["available_node_types"].items()
    }
    assert all("AmazonS3" in str(parts[it]["ManagedPolicyArns"]) for it in roles.values())
    [passing] = parts[roles.pop("head")]["Policies"][0]["PolicyDocument"]["Statement"]
    assert passing["Action"] == "iam:PassRole"  # or it could not launch them
    assert {*roles.values()} == {passing["Resource"]["Fn::GetAtt"][0]}


def test_it_installs_the_pinned_versions_and_no_others(text: str) -> None:
    prepared = prepare_config(yaml.safe_load(text))
    commands = [*prepared["setup_commands"], *prepared["head_setup_commands"]]
    installs = [line for line in commands if "pip install" in line]
    assert installs
    pinned = (ROOT / "constraints.txt").read_text()
    assert "://" not in pinned  # whichever registry the user has
    for line in installs:
        options, _, package = line.partition(" -c ~/raycons/constraints.txt ")
        assert options.endswith("pip install --quiet")
        assert package.startswith("~/raycons") or f"\n{package.split()[0]}==" in pinned
    assert not re.search(r"[a-z]==\d", text)


def test_the_environment_is_of_names_that_are_read() -> None:
    """Ray ignores a setting that it does not know, and so would a typing error be ignored."""
    import ray

    exports = (ROOT / "deploy/ray.env").read_text()
    names = re.findall(r"^export (RAY_[a-z]\w+)=", exports, re.MULTILINE)
    assert len(names) >= 5
    binary = Path(ray.__file__).parent / "core/src/ray/gcs/gcs_server"
    known = binary.read_bytes()
    assert [name for name in names if name.removeprefix("RAY_").encode() not in known] == []


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(
    ("file", "is_v2", "expected"),
    [(FILES[0], True, "1 memory"), (FILES[0], False, "0 rocksdb"), (FILES[1], True, "0 rocksdb")],
)
def test_a_head_under_autoscaler_v2_forgets_its_dead_nodes(
    tmp_path: Path, file: str, is_v2: bool, expected: str
) -> None:
    (tmp_path / "raycons").symlink_to(ROOT)
    *_, start = yaml.safe_load((ROOT / file).read_text())["head_start_ray_commands"]
    script = [
        ". ~/raycons/deploy/ray.env",  # in ~/.bashrc, before the variables of `ray up`
        "export RAY_enable_autoscaler_v2=1 RAY_CLOUD_INSTANCE_ID=head" * is_v2,
        start.rpartition(";")[0],
        "echo -n ${RAY_enable_autoscaler_v2:-0} ${RAY_gcs_storage:-memory}",
    ]
    command = ["/bin/bash", "-c", "\n".join(script)]
    assert subprocess.check_output(command, env={"HOME": str(tmp_path)}, text=True) == expected


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize(("is_v2", "expected"), [("0", "rocksdb"), ("true", "")])
def test_the_head_keeps_its_state_on_disk_only_where_ray_can(
    tmp_path: Path, is_v2: str, expected: str
) -> None:
    script = f'set -e; . "{ROOT}/deploy/ray.env"; echo -n "$RAY_gcs_storage"'
    autoscaler = {"RAY_enable_autoscaler_v2": is_v2, "RAY_CLOUD_INSTANCE_ID": "head"}
    environment = {"HOME": str(tmp_path), "PATH": "/usr/bin:/bin", **autoscaler}
    assert subprocess.check_output(["bash", "-c", script], env=environment, text=True) == expected


@pytest.mark.usefixtures("processes")
@pytest.mark.parametrize("found", [1, 0, 127], ids=["down", "running", "unknown"])
def test_rays_database_moves_out_of_a_cluster_s_place_while_ray_is_down(
    tmp_path: Path, found: int
) -> None:
    pgrep = tmp_path / "bin" / "pgrep"
    pgrep.parent.mkdir()
    pgrep.write_text(f"#!/bin/sh\nexit {found}\n")
    pgrep.chmod(0o755)
    place = tmp_path / "raycons-data" / "ray"
    for file in ("tables/CURRENT", "kv/CURRENT", "replica-1/identity.json"):
        (place / file).parent.mkdir(parents=True)
        (place / file).touch()
    for file in ("session_name", "cluster.json"):
        (place / file).touch()
    script = f'set -e; . "{ROOT}/deploy/ray.env"; echo "$RAY_gcs_storage_path"'
    for _ in range(2):
        told = subprocess.run(
            ["bash", "-c", script],
            env={"HOME": str(tmp_path), "PATH": f"{pgrep.parent}:/usr/bin:/bin"},
            capture_output=True,
            text=True,
            check=True,
        )
    now = Path(told.stdout.strip())
    with pytest.raises(BadArgument):
        replica_path(now.parent, now.name, 1)
    database = {"session_name", "tables", "kv"}
    moved = {path.name for path in now.glob("*")}
    stayed = {path.name for path in place.iterdir()} - {"cluster.json", "replica-1"}
    assert (moved, stayed) == ((database, set()) if found == 1 else (set(), database))
    assert (place / "cluster.json").exists() and (place / "replica-1/identity.json").exists()
