"""Ray's cluster launcher with our files, on simulated hosts."""

from pathlib import Path

import pytest

from tests.deploy.cloud import cloud
from tests.deploy.launcher import HOSTS, Machines

HEAD = str(Path(__file__).with_name("head.py"))


@pytest.mark.long
def test_the_first_machine_sets_up_the_others_and_ray_down_stops_it(tmp_path: Path) -> None:
    machines = Machines(tmp_path)
    file = machines.project / "deploy" / "machines.yaml"
    text = file.read_text()
    filled = dict(zip(("HEAD_HOST", "WORKER_1", "WORKER_2"), HOSTS, strict=True))
    for blank, value in (filled | {"USER": "me", "KEY": "~/.ssh/key"}).items():
        assert f" {blank}" in text or f"[{blank}" in text
        text = text.replace(blank, value)
    file.write_text(text)

    machines.ray("up", "deploy/machines.yaml", "--yes", "--no-config-cache")
    head, *workers = HOSTS
    assert "ray start --head" in machines.done(head)[-1]
    machines.run(head, HEAD)
    for worker in workers:
        assert f"ray start --address={head}:6379" in machines.done(worker)[-1]
        assert (machines.home(worker) / ".ray" / "auth_token").read_text() == "token"

    machines.ray("down", "deploy/machines.yaml", "--yes")
    assert machines.done(head)[-1] == "ray stop"


@pytest.mark.long
def test_hosts_at_aws_keep_their_disks_when_ray_down_stops_them(tmp_path: Path) -> None:
    pytest.importorskip("moto", reason="pip install -c constraints.txt -e '.[dev-aws]'")
    with cloud(tmp_path) as aws:
        file = aws.project / "cluster.yaml"
        [image, *_] = aws.ec2.images.all()
        text = file.read_text()
        assert "ImageId: IMAGE" in text
        file.write_text(text.replace("ImageId: IMAGE", f"ImageId: {image.id}"))

        aws.ray("up", "cluster.yaml", "--yes", "--no-config-cache")
        [head] = aws.hosts()
        assert "ray start --head" in aws.done(head)[-1]
        aws.run(head, HEAD)
        workers = aws.hosts().keys() - {head}
        assert len(workers) == 2
        for worker in workers:
            assert f"ray start --address={head}:6379" in aws.done(worker)[-1]
            assert (aws.home(worker) / ".ray" / "auth_token").read_text() == "token"

        aws.ray("down", "cluster.yaml", "--yes")
        assert aws.hosts() == dict.fromkeys((head, *workers), "stopped")
        assert len([*aws.ec2.volumes.all()]) == 3
        aws.ray("up", "cluster.yaml", "--yes", "--no-config-cache")
        assert aws.hosts() == dict.fromkeys(workers, "stopped") | {head: "running"}
