#!/bin/bash
# Runs a program on a Ray of SLURM's nodes. Shortly before the time limit it queues itself again, and the
# program then goes on from its archive. With ray and raycons in the active environment:
#
#   sbatch --job-name=embed deploy/slurm.sh python job.py
#
# The archive is the folder embed.archive beside the job, unless RAYCONS_ARCHIVE names another place.
#SBATCH --nodes=3
#SBATCH --ntasks-per-node=1
#SBATCH --exclusive
#SBATCH --time=4:00:00
#SBATCH --signal=B:USR1@120
#SBATCH --requeue
#SBATCH --open-mode=append
set -eu

name="$SLURM_JOB_NAME"
case "$name" in *.sh) name="$SLURM_JOB_ID" ;; esac  # without --job-name, all jobs are named alike
export RAYCONS_ARCHIVE="${RAYCONS_ARCHIVE:-$SLURM_SUBMIT_DIR/$name.archive}"

# The replicas need each node's own disk: the home directory is usually on the network.
export RAY_TMPDIR="${SLURM_TMPDIR:-/tmp}/ray-$SLURM_JOB_ID-${SLURM_RESTART_COUNT:-0}"
export RAYCONS_HOME="$RAY_TMPDIR/raycons"
export RAY_worker_niceness=0 RAY_event_stats=0
# Other users of the network must not join.
RAY_AUTH_TOKEN="$(python -c 'import secrets; print(secrets.token_hex(32))')"
export RAY_AUTH_MODE=token RAY_AUTH_TOKEN

ray start --head --port="${RAY_PORT:-6379}" --include-dashboard=false
RAY_ADDRESS="$(cat "$RAY_TMPDIR/ray/ray_current_cluster")"
export RAY_ADDRESS
workers=$((SLURM_JOB_NUM_NODES - 1))
if [ "$workers" -gt 0 ]; then
    srun --nodes="$workers" --ntasks="$workers" --exclude="$SLURMD_NODENAME" \
        ray start --address="$RAY_ADDRESS" --block &
fi

"$@" &
program=$!

# A cluster that is stopped gives up its archive, so the next start need not wait for its silence.
stop() {
    python -c 'import raycons
for each in raycons.clusters():
    if each.state == "running":
        raycons.stop(each.name)'
}
again() {
    kill -TERM "$program" 2> /dev/null || true
    wait "$program" || true
    stop || true
    scontrol requeue "$SLURM_JOB_ID"
    exit 1
}
trap again USR1
code=0
wait "$program" || code=$?
stop
exit "$code"
