"""The manifests for KubeRay are valid for Kubernetes, and consistent with each other.

Kubernetes' published schemas check the pods and volumes. For KubeRay's API v1 (KubeRay 1.5), this
file lists the fields that the manifests use, so that a misspelt one fails the test.
"""

import re
import tomllib
from pathlib import Path
from typing import Any, Literal

import kubernetes_validate
import msgspec
import yaml

from raycons.features.archive.settings import VARIABLE, address, is_in_cloud
from tests.deploy.commands import check

ROOT = Path(__file__).parents[2]
PLACE = ROOT / "deploy" / "kuberay"
KUBERNETES = "1.34"


class Strict(msgspec.Struct, forbid_unknown_fields=True, rename="camel"):
    """Refuses fields that it does not list."""


class Template(Strict):
    spec: dict[str, Any]  # a pod's


class HeadGroup(Strict):
    ray_start_params: dict[str, str]
    template: Template


class WorkerGroup(HeadGroup):
    group_name: str
    replicas: int
    min_replicas: int
    max_replicas: int


class AuthOptions(Strict):
    mode: Literal["token", "disabled"]


class ClusterSpec(Strict):
    ray_version: str
    auth_options: AuthOptions
    head_group_spec: HeadGroup
    worker_group_specs: list[WorkerGroup]
    enable_in_tree_autoscaling: bool = False


class JobSpec(Strict):
    cluster_selector: dict[str, str]
    entrypoint: str
    submission_mode: Literal["K8sJobMode", "HTTPMode", "InteractiveMode"]


class OwnClusterJobSpec(Strict):
    entrypoint: str
    backoff_limit: int
    shutdown_after_job_finishes: bool
    ray_cluster_spec: ClusterSpec


class Metadata(Strict):
    name: str


class RayCluster(Strict, tag_field="kind"):
    api_version: Literal["ray.io/v1"]
    metadata: Metadata
    spec: ClusterSpec


class RayJob(Strict, tag_field="kind"):
    api_version: Literal["ray.io/v1"]
    metadata: Metadata
    spec: JobSpec


def cluster() -> RayCluster:
    return msgspec.convert(yaml.safe_load((PLACE / "raycluster.yaml").read_text()), RayCluster)


def pods() -> list[dict[str, Any]]:
    spec = cluster().spec
    return [group.template.spec for group in (spec.head_group_spec, *spec.worker_group_specs)]


def volumes() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((PLACE / "volumes.yaml").read_text()))


def test_kubernetes_accepts_the_pods_and_the_volumes() -> None:
    made = [
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": pod}
        for pod in pods()
    ]
    for manifest in (*made, *volumes()):
        kubernetes_validate.validate(manifest, KUBERNETES, strict=True)


def test_each_member_has_a_pod_and_a_disk_of_its_own() -> None:
    claims = [pod["volumes"][0]["persistentVolumeClaim"]["claimName"] for pod in pods()]
    assert sorted(claims) == sorted(volume["metadata"]["name"] for volume in volumes())
    assert len(set(claims)) == 3
    for group in cluster().spec.worker_group_specs:
        assert group.replicas == group.min_replicas == group.max_replicas == 1
    for pod in pods():
        container = pod["containers"][0]
        environment = {each["name"]: each["value"] for each in container["env"]}
        place = container["volumeMounts"][0]["mountPath"]
        assert environment["RAYCONS_HOME"].startswith(f"{place}/")
        assert environment["RAY_gcs_storage_path"].startswith(f"{place}/")


def test_no_two_pods_share_a_machine() -> None:
    for pod in pods():
        (rule,) = pod["affinity"]["podAntiAffinity"][
            "requiredDuringSchedulingIgnoredDuringExecution"
        ]
        labels = rule["labelSelector"]["matchLabels"]
        assert labels == {"ray.io/cluster": cluster().metadata.name}  # which KubeRay gives each pod
        assert rule["topologyKey"] == "kubernetes.io/hostname"


def test_ray_has_the_same_settings_as_on_other_machines() -> None:
    exported = re.findall(
        r"^export (RAY_[a-z]\w+)=(\w+)$", (ROOT / "deploy/ray.env").read_text(), re.MULTILINE
    )
    for pod in pods():
        environment = {each["name"]: each["value"] for each in pod["containers"][0]["env"]}
        assert dict(exported).items() <= environment.items()


def test_the_job_starts_a_cluster_in_this_one() -> None:
    job = msgspec.convert(yaml.safe_load((PLACE / "rayjob.yaml").read_text()), RayJob)
    assert job.spec.cluster_selector == {"ray.io/cluster": cluster().metadata.name}
    check(job.spec.entrypoint)


def test_the_job_with_an_archive_is_valid_and_needs_no_disk() -> None:
    files, job = yaml.safe_load_all((PLACE / "archived-job.yaml").read_text())
    kubernetes_validate.validate(files, KUBERNETES, strict=True)
    spec = msgspec.convert(job["spec"], OwnClusterJobSpec)
    ray = spec.ray_cluster_spec
    assert spec.backoff_limit > 0 and ray.ray_version == cluster().spec.ray_version
    for group in (ray.head_group_spec, *ray.worker_group_specs):
        pod = group.template.spec
        made = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": pod}
        kubernetes_validate.validate(made, KUBERNETES, strict=True)
        assert pod["containers"][0]["image"] == pods()[0]["containers"][0]["image"]
        assert "persistentVolumeClaim" not in str(pod)
    (head,) = ray.head_group_spec.template.spec["containers"]
    environment = {each["name"]: each["value"] for each in head["env"]}
    assert is_in_cloud(address(environment[VARIABLE]))
    ((name, program),) = files["data"].items()
    assert spec.entrypoint == f"python {head['volumeMounts'][0]['mountPath']}/{name}"
    compile(program, name, "exec")
    assert "[archive," in (PLACE / "Dockerfile").read_text()


def test_kueue_takes_the_job_with_an_archive() -> None:
    """The rules of its webhook, in Kueue's pkg/controller/jobs/rayjob and raycluster."""
    _, job = yaml.safe_load_all((PLACE / "archived-job.yaml").read_text())
    assert re.fullmatch("[a-z0-9-]+", job["metadata"]["labels"]["kueue.x-k8s.io/queue-name"])
    spec = msgspec.convert(job["spec"], OwnClusterJobSpec)
    assert spec.shutdown_after_job_finishes
    assert not spec.ray_cluster_spec.enable_in_tree_autoscaling
    (workers,) = spec.ray_cluster_spec.worker_group_specs
    assert workers.group_name != "head"
    assert workers.replicas > 0  # the head runs no units, and nothing adds workers
    assert workers.min_replicas == 0  # so that enableInTreeAutoscaling is the only switch


def test_versions_are_those_of_the_project() -> None:
    constraints = (ROOT / "constraints.txt").read_text()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    recipe = (PLACE / "Dockerfile").read_text()
    ray = cluster().spec.ray_version
    assert f"\nray=={ray}\n" in constraints
    assert f"FROM rayproject/ray:{ray}-py314" in recipe
    image = f"raycons:{project['version']}"
    assert f"-t {image} " in recipe
    assert {pod["containers"][0]["image"] for pod in pods()} == {image}
