# Ray cluster launcher configuration for AWS: three hosts for three replicas, plus spot hosts that scale
# with the workload. Run the commands from this directory, with boto3 and the `ray[default]` version in
# constraints.txt. First, replace IMAGE below with the id that this command prints (the head node, which
# launches the other hosts, doesn't have permission to look it up). Ubuntu 26.04 has Python 3.14.
#
#   aws ssm get-parameters --region us-west-2 --query 'Parameters[0].Value' --output text --names \
#     /aws/service/canonical/ubuntu/server/26.04/stable/current/amd64/hvm/ebs-gp3/ami-id
#
# Create the hosts' roles, once per account:
#
#   aws cloudformation deploy --region us-west-2 --stack-name raycons --capabilities CAPABILITY_IAM \
#     --template-file deploy/aws-roles.yaml
#
# Then:
#
#   export RAY_AUTH_MODE=token; ray get-auth-token --generate     # once
#   ray up cluster.yaml
#   ray dashboard cluster.yaml &                                  # port 8265, through ssh
#   ray job submit --address http://localhost:8265 -- raycons up --replicas 3 --machines 3 --timeout 1800
#   ray job submit --address http://localhost:8265 -- raycons bench write --clients 256
#   ray down cluster.yaml
#
# `ray up` returns when the head node is ready; `raycons up` waits for the others. `ray down` stops the
# hosts and keeps their disks. The next `ray up` restarts the same hosts, as long as nothing under
# `node_config` has changed, and `raycons up` resumes the cluster from their disks. The same two
# commands recover from a crash of the head node; see docs/guides/failures.md.
# For existing hosts, use deploy/machines.yaml. See docs/guides/deployment.md for details.
cluster_name: raycons

provider:
  type: aws
  region: us-west-2
  availability_zone: us-west-2a       # a single zone, because disks can't move between zones
  cache_stopped_nodes: true           # `ray down` stops hosts instead of deleting them

auth:
  ssh_user: ubuntu

head_node_type: head
max_workers: 10
idle_timeout_minutes: 5

available_node_types:
  head:
    resources: {}
    node_config: &machine
      InstanceType: m7i.xlarge
      ImageId: IMAGE                  # fill in: see above
      IamInstanceProfile: {Name: raycons-head}
      BlockDeviceMappings:
        - DeviceName: /dev/sda1
          Ebs: {VolumeType: gp3, VolumeSize: 100, DeleteOnTermination: false}
  worker:
    min_workers: 2                    # equal to max_workers, so Ray keeps them and they can hold replicas
    max_workers: 2
    resources: {}
    labels: {ray.io/node-group: worker}   # autoscaler v1 doesn't tell a host its type
    node_config: &worker
      <<: *machine
      IamInstanceProfile: {Name: raycons-worker}
  # To keep benchmark clients off the members' hosts, uncomment this fourth host, and call
  # sweep(hosts=4, processes=4). Any of the four may get the clients, so they are of one type.
  # clients:
  #   min_workers: 1
  #   max_workers: 1
  #   resources: {}
  #   labels: {ray.io/node-group: clients}
  #   node_config: *worker
  spot:                               # for maps and other work; they don't hold replicas
    min_workers: 0
    max_workers: 8
    resources: {}
    labels: {ray.io/market-type: spot}
    node_config:
      <<: *worker
      InstanceMarketOptions: {MarketType: spot}
      BlockDeviceMappings:
        - DeviceName: /dev/sda1
          Ebs: {VolumeType: gp3, VolumeSize: 100, DeleteOnTermination: true}

# The project, and the token that every process in the cluster needs.
file_mounts:
  ~/raycons: .
  ~/.ray/auth_token: ~/.ray/auth_token

rsync_exclude: [".venv", ".git"]

initialization_commands:
  - sudo apt-get -o DPkg::Lock::Timeout=300 update -qq
  - sudo apt-get -o DPkg::Lock::Timeout=300 install -qq -y python3.14-venv

setup_commands:
  - python3.14 -m venv ~/raycons-venv
  - ~/raycons-venv/bin/pip install --quiet -c ~/raycons/constraints.txt ~/raycons[data,metrics] pandas
  # Puts `ray` on the PATH of interactive shells, because `ray down` runs `ray stop` in one.
  - grep -qs raycons/deploy/ray.env ~/.bashrc || echo '. ~/raycons/deploy/ray.env' >> ~/.bashrc

head_setup_commands:
  # The Ray autoscaler needs boto3 to start and stop the workers.
  - ~/raycons-venv/bin/pip install --quiet -c ~/raycons/constraints.txt boto3

head_start_ray_commands:
  - ~/raycons-venv/bin/ray stop
  - >-
    . ~/raycons/deploy/ray.env; ulimit -n 65536;
    ray start --head --port=6379 --node-manager-port=6380 --object-manager-port=6381
    --min-worker-port=10002 --max-worker-port=10999 --metrics-export-port=8080
    --autoscaling-config=~/ray_bootstrap_config.yaml

worker_start_ray_commands:
  - ~/raycons-venv/bin/ray stop
  - >-
    . ~/raycons/deploy/ray.env; ulimit -n 65536;
    ray start --address=$RAY_HEAD_IP:6379 --node-manager-port=6380 --object-manager-port=6381
    --min-worker-port=10002 --max-worker-port=10999 --metrics-export-port=8080
