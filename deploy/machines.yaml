# Starts raycons on three hosts that you already have, with Ray's cluster launcher. Each needs a user for
# ssh, and the same release of python3.14, with venv. Fill in the marked places. Then, in the directory above:
#
#   export RAY_AUTH_MODE=token; ray get-auth-token --generate     # once
#   ray up deploy/machines.yaml
#   ray dashboard deploy/machines.yaml &                          # port 8265, through ssh
#   ray job submit --address http://localhost:8265 -- raycons up --replicas 3 --machines 3 --timeout 1800
#   ray job submit --address http://localhost:8265 -- raycons bench write --clients 256
#   ray job submit --address http://localhost:8265 -- raycons down
#   ray down deploy/machines.yaml
#
# `ray up` returns when the first host is ready; `raycons up` waits for the others. `ray down` ends Ray on
# the first host, and Ray on the others ends within ten minutes. The data stays in ~/raycons-data; after
# the next `ray up`, `raycons up` resumes the cluster. docs/guides/deployment.md lists the ports
# that must be open between the hosts.
cluster_name: raycons

provider:
  type: local
  head_ip: HEAD_HOST                  # fill in
  worker_ips: [WORKER_1, WORKER_2]    # fill in

auth:
  ssh_user: USER                      # fill in
  # Fill in: a key that all three hosts accept. The first one gets a copy, to set up the others.
  ssh_private_key: KEY

min_workers: 2
max_workers: 2

# The project, and the token that every process of the cluster must hold.
file_mounts:
  ~/raycons: .
  ~/.ray/auth_token: ~/.ray/auth_token

rsync_exclude: [".venv", ".git"]

setup_commands:
  - python3.14 -m venv ~/raycons-venv
  - ~/raycons-venv/bin/pip install --quiet -c ~/raycons/constraints.txt ~/raycons[archive,metrics] pandas
  # Interactive shells find `ray` by this line, and `ray down` runs `ray stop` in one.
  - grep -qs raycons/deploy/ray.env ~/.bashrc || echo '. ~/raycons/deploy/ray.env' >> ~/.bashrc

head_start_ray_commands:
  - ~/raycons-venv/bin/ray stop
  # With a list of hosts, autoscaler v2 starts one worker too few, and never restarts any.
  - >-
    export RAY_enable_autoscaler_v2=0; . ~/raycons/deploy/ray.env; ulimit -n 65536;
    ray start --head --port=6379 --node-manager-port=6380 --object-manager-port=6381
    --min-worker-port=10002 --max-worker-port=10999 --metrics-export-port=8080
    --autoscaling-config=~/ray_bootstrap_config.yaml

worker_start_ray_commands:
  - ~/raycons-venv/bin/ray stop
  - >-
    . ~/raycons/deploy/ray.env; ulimit -n 65536;
    ray start --address=$RAY_HEAD_IP:6379 --node-manager-port=6380 --object-manager-port=6381
    --min-worker-port=10002 --max-worker-port=10999 --metrics-export-port=8080
