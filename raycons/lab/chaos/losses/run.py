"""A whole run: a job loses its Ray and its disks again and again, and then the proofs."""

from __future__ import annotations

import contextlib
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

import msgspec

from raycons.errors import ClusterError
from raycons.lab.chaos.losses import job, journal
from raycons.lab.chaos.losses.journal import Kind, Outcome
from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.transactions.children import SHORT_ROOT, ChildProcess, private_environment

if TYPE_CHECKING:
    from raycons.lab.chaos.losses.files import OutputReader
    from raycons.lab.chaos.transactions.bank import BankWorkload, Database

UNITS_PER_LOSS = 1_000  # more than are done between two losses
RECOVER_S = 120.0  # from the start of the cluster until every part of the job makes progress
WORK_S = (0.0, 2.0)  # the range of the time from then until the loss
SHARE_WHILE_STARTING = 0.25  # of the losses that are followed by one during the next start
LOOK_S = 0.25

# What shows that a part of the job works.
SIGNS = {"put": Kind.TICKET, "take": Kind.RECEIPT, "write": Kind.WRITE, "lock": Kind.TOKEN}


class LossPlan(msgspec.Struct, frozen=True, kw_only=True):
    """The parameters of a run."""

    losses: int
    seed: int = 0
    parts: tuple[str, ...] = job.Job.PARTS  # what the job does beside its map
    work_s: tuple[float, float] = WORK_S
    interrupts_starts: bool = True
    output: str = ""  # a new folder, or an address in a bucket, for a job over files; "": none runs


class LossReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a run."""

    verdict: bool  # all proofs hold
    proofs: list[Proof]
    seed: int
    losses: int  # while the job worked
    interrupted_starts: int  # further losses, while it started
    repeated_s: list[float]  # for each loss: the work of the map that each worker did again
    seconds: float


def run_losses(
    settings: Mapping[str, Any],
    plan: LossPlan,
    *,
    scratch: Path,
    progress: Callable[[int, str], None] = lambda done, doing: None,
    databases: Sequence[Database] = (),
) -> LossReport:
    """Kill a job with its Ray, delete all disks, and run it again; then check its guarantees.

    Args:
        settings: the arguments of `raycons.start`; the archive is a folder unless they name one.
        plan: the parameters.
        scratch: an empty directory. Its folder `logs` gets the journals and the programs' output.
        progress: called with the number of losses so far, and the next step.
        databases: none, or two running servers without tables, for transfers beside the job.

    Raises:
        ClusterError: the job does not work, even without faults.
    """
    began, random, interrupted = time.monotonic(), Random(plan.seed), 0
    losses: list[int] = []  # the length of the journal at each
    with contextlib.closing(_Site(settings, plan, scratch, databases)) as site:
        progress(0, "starting the job")
        if stuck := site.start():
            raise ClusterError(f"the job does not work, even without faults: {stuck}")
        while len(losses) < plan.losses and not stuck:
            time.sleep(random.uniform(*plan.work_s))
            progress(len(losses), "killing all processes, and deleting all disks")
            site.lose_everything()
            before = journal.read(site.journal)
            if plan.interrupts_starts and random.random() < SHARE_WHILE_STARTING:
                site.interrupt_start(random.uniform(0.5, 1.0))
                interrupted += 1
            stuck = site.start()
            losses.append(len(before))
        claim = "the job resumes after each loss"
        proofs = [Proof(claim, not stuck, stuck or f"{len(losses)} losses of Ray and all disks")]
        if not stuck:
            progress(plan.losses, "finishing the job, and comparing it with its journal")
            proofs += site.audit()
    return LossReport(
        verdict=all(proof.holds for proof in proofs),
        proofs=proofs,
        seed=plan.seed,
        losses=len(losses),
        interrupted_starts=interrupted,
        repeated_s=repeated_work_s(journal.read(site.journal), losses),
        seconds=round(time.monotonic() - began, 1),
    )


def repeated_work_s(notes: Sequence[journal.Note], losses: Sequence[int]) -> list[float]:
    """For each loss, after so many notes: the seconds of a worker's calls that came again later.

    >>> notes = [journal.Note(Kind.CALL, unit) for unit in (0, 1, 2, 1, 2, 3, 4)]
    >>> repeated_work_s(notes, [3, 6])
    [0.1, 0.0]
    """
    last = {note.subject: at for at, note in enumerate(notes) if note.kind is Kind.CALL}
    wasted = [at for at, it in enumerate(notes) if it.kind is Kind.CALL and last[it.subject] > at]
    return [
        round(sum(begin <= at < end for at in wasted) * job.UNIT_S / job.WORKERS, 2)
        for begin, end in zip([0, *losses], losses, strict=False)
    ]


class _Site:
    """The job with its Ray and its disks, the reader of its output, and the bank's programs."""

    def __init__(
        self,
        settings: Mapping[str, Any],
        plan: LossPlan,
        scratch: Path,
        databases: Sequence[Database],
    ) -> None:
        self._plan = plan
        self._disks = scratch / "disks"
        self._of_ray = Path(tempfile.mkdtemp(prefix="raycons-", dir=SHORT_ROOT))
        environment = private_environment(self._disks) | {"RAY_TMPDIR": str(self._of_ray)}
        logs = scratch / "logs"
        logs.mkdir()
        self.journal = logs / "job.journal"
        self.journal.touch()
        self._units = UNITS_PER_LOSS * (plan.losses + 1)
        settings = {"archive": str(scratch / "archive"), **settings}
        order = job.Order(settings, self.journal, self._units, plan.parts)
        self._reader: OutputReader | None = None
        if plan.output:
            from raycons.lab.chaos.losses import files  # it needs pyarrow

            given = files.FileOrder(scratch / "inputs", plan.output, job.hurry_file(self.journal))
            order = order._replace(files=given)
            rows = files.write_inputs(given.inputs, plan.losses)
            self._reader = files.OutputReader(plan.output, rows)
            self._reader.start()
        self._job = ChildProcess(job.__name__, order, logs / "job.log", environment)
        self._uuid = ""
        self._start_s = 0.0  # of the last start
        self._bank: BankWorkload | None = None
        if databases:
            from raycons.lab.chaos.transactions.bank import BankWorkload  # it needs psycopg

            self._bank = BankWorkload(databases, self._job, plan.seed, logs, environment)

    def start(self) -> str:
        """Run the job, until all its parts have made progress; returns why not, or ""."""
        before, began = self._counts(), time.monotonic()
        try:
            uuid = self._job.start_with_ray("uuid")
            self._start_s = time.monotonic() - began
            if self._uuid not in ("", uuid):
                return "it found another cluster"
            if self._bank is not None and not self._uuid:
                self._bank.start_programs()
            self._uuid = uuid
            deadline = time.monotonic() + RECOVER_S
            while idle := [kind for kind, n in self._counts().items() if n == before[kind]]:
                self._job.ask("uuid")  # raises if the job has ended
                if time.monotonic() > deadline:
                    return f"no new {idle[0]} ({self._job.output_tail()})"
                time.sleep(LOOK_S)
        except ClusterError as error:
            return str(error)
        stuck = self._bank.wait_for_commits() if self._bank is not None else []
        return f"no transfer of {stuck[0]}" if stuck else ""

    def _counts(self) -> dict[str, int]:
        """How many results and other answers there are; only confirmed ones if the job syncs."""
        parts = self._plan.parts
        notes = journal.read(self.journal)
        # Each run reads the results from the beginning, so the same unit counts once.
        found = {(n.kind, n.subject, n.value) for n in notes if n.confirmed == ("sync" in parts)}
        counts = Counter(kind for kind, _, _ in found)
        kinds = (Kind.RESULT, *(SIGNS[part] for part in parts if part in SIGNS))
        signs: dict[str, int] = {kind: counts[kind] for kind in kinds}
        if self._reader is not None:
            signs["file or part in the output"] = len(self._reader.saved)
        return signs

    def lose_everything(self) -> None:
        """Kill the job and its Ray, and delete the disks. Programs outside of Ray survive."""
        self._job.kill()
        for folder in (self._disks, *self._of_ray.iterdir()):
            shutil.rmtree(folder, ignore_errors=True)

    def interrupt_start(self, share: float) -> None:
        """Lose everything again, after this share of the time that the last start took."""
        self._job.start()
        time.sleep(share * self._start_s)
        self.lose_everything()

    def audit(self) -> list[Proof]:
        """Let the job finish, and compare the outcome with what it was told."""
        proofs = self._bank.audit() if self._bank is not None else []
        outcome: Outcome = self._job.ask("finish")
        notes = journal.read(self.journal)
        others = journal.other_proofs(notes, outcome) if {*self._plan.parts} & {*SIGNS} else []
        if self._reader is not None:
            others += self._reader.proofs(self._job.ask("failed rows"))
        return [journal.one_result_each(notes, outcome, self._units), *others, *proofs]

    def close(self) -> None:
        """Kill all that the run has started."""
        if self._bank is not None:
            self._bank.close()
        self._job.kill()
        if self._reader is not None:
            self._reader.stop()
        shutil.rmtree(self._of_ray, ignore_errors=True)
