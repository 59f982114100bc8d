"""A job loses its Ray and all its disks. The same program then finishes it, from a folder."""

from raycons.lab.bench.harness.scratch import scratch_directory
from raycons.lab.chaos.losses.run import LossPlan, run_losses
from raycons.lab.chaos.proofs import Proof

# The job syncs, so the proof shows that results from before the loss were kept.
PLAN = LossPlan(losses=1, parts=("sync",), work_s=(1.0, 1.0), interrupts_starts=False)


def check_job_outlives_cluster() -> Proof:
    """Run a map in another Ray, lose everything but its archive, and prove that it goes on."""
    with scratch_directory("loss") as scratch:
        report = run_losses({}, PLAN, scratch=scratch, progress=lambda done, doing: None)
    claim = "a job resumed from its archive after losing Ray and all disks"
    return Proof(claim, report.verdict, report.proofs[-1].detail)
