"""One seed of clusters on an archive: faults, then none, and then the loss of all disks."""

from raycons.errors import ArchiveCorrupt
from raycons.features.archive.core import format
from raycons.features.archive.core.chain import newest_chain
from raycons.lab.simulation.scenario import Scenario
from raycons.lab.simulation.world import Violation
from raycons.selftest.simulation.archive.auditor import Auditor
from raycons.selftest.simulation.archive.bucket import LATE_S, URL, Objects, SimulatedBucket
from raycons.selftest.simulation.archive.disks import SimulatedDisks
from raycons.selftest.simulation.archive.sites import NAME, SIZES, Site
from raycons.selftest.simulation.phases import SeedResult, SeedRun, draw_own_faults

SITES = 3
STRETCH = 10  # virtual seconds for each that is asked for: an archive's times are long
PATIENCE_S = 120.0
# The kinds of faults, with the highest rate (per virtual second) that a seed may draw.
FAULTS: dict[str, float] = {
    "everything-lost": 0.15,
    "majority-lost": 0.05,
    "ray-crash": 0.25,
    "archiver-crash": 0.1,
    "archiver-twin": 0.1,
    "archiver-pause": 0.2,
    "lost-answers": 0.2,
    "bucket-away": 0.05,
    "unmounted": 0.1,
    "snapshots-hidden": 0.05,
    "volume-copied": 0.3,
    "volume-restored": 0.2,
    "log-compacted": 0.3,
    "election": 0.3,
    "impatience": 0.3,
    "stranger": 0.05,
    "stop": 0.15,
    "destroy": 0.02,
}
# What must have happened in a campaign.
EXPECTED_EVENTS = (
    *(f"fault {kind}" for kind in FAULTS),
    *("created", "resumed", "continued", "rejoined", "superseded", "destroyed"),
    *("disks set aside", "ended in order", "write refused", "answer lost"),
    *(f"start refused: {kind}" for kind in ("ArchiveHeld", "ArchiveCorrupt", "Superseded")),
)


def draw_archive_scenario(seed: int) -> Scenario:
    """The scenario of the seed."""
    return draw_own_faults(seed, "archive", FAULTS, decades=0.7)


class ArchiveRun(SeedRun):
    """The simulation of one seed."""

    def __init__(self, seed: int, scenario: Scenario) -> None:
        super().__init__(seed, scenario)
        world, events = self.world, self.events
        self._random = world.random("faults")
        self._rates = scenario.rates
        self._objects = Objects(self._check_readable)
        auditor = Auditor()
        self._sites = [
            Site(id, world, SimulatedBucket(self._objects, world, id, events), auditor, events)
            for id in range(SITES)
        ]
        self._images: list[SimulatedDisks] = []
        self._is_calm = False

    def execute(self, seconds: float) -> SeedResult:
        try:
            return super().execute(seconds)
        finally:
            for site in self._sites:
                site.crash()  # or Python warns of the coroutines that are left

    def _run_with_faults(self, seconds: float) -> None:
        for site in self._sites:
            self.world.after(self._random.uniform(0.0, 0.2), self._submit, site)
        for kind in self._rates:
            self._plan(kind)
        self.world.run(STRETCH * seconds)
        self._is_calm, self._objects.hides_snapshots = True, False
        for site in self._sites:
            site.crash()
            site.disks, site.name, site.is_impatient = None, NAME, False
            site.bucket.loss = site.bucket.away_until = site.bucket.flapping = 0.0
        self.world.run(self.world.now + LATE_S)  # until the last late request has arrived
        last = self._sites[0]
        syncs = last.syncs + 30
        last.submit()
        self.world.after(1.0, lambda _: last.submit())  # if it first had to free the address
        self._await("progress", lambda: last.syncs >= syncs, lambda: "no sync", PATIENCE_S)
        self._await("size-is-bounded", self._is_small, lambda: str(self._objects.listing()))

    def _submit(self, site: Site) -> None:
        if not self._is_calm:
            site.submit()
            self.world.after(self._random.expovariate(1 / 6), self._submit, site)

    def _plan(self, kind: str) -> None:
        self.world.after(self._random.expovariate(self._rates[kind]), self._inject, kind)

    def _inject(self, kind: str) -> None:
        if self._is_calm:
            return
        self._plan(kind)
        serving = [site for site in self._sites if site.claim is not None]
        site = self._random.choice([*self._sites, *serving])
        self.events[f"fault {kind}"] += 1
        self.world.log_event(kind, site.id)
        if not self._inject_into_disks(kind, site):
            self._inject_into_archiver(kind, site, self._random.choice((2.0, 10.0, 45.0)))

    def _inject_into_disks(self, kind: str, site: Site) -> bool:
        match kind, site.disks:
            case "everything-lost", _:
                site.crash()
                site.disks = None
            case "volume-restored", _ if self._images:
                site.crash()
                site.disks = self._random.choice(self._images[-3:]).image()
            case "majority-lost", SimulatedDisks() as disks:
                site.crash()
                disks.is_whole = False
            case "volume-copied", SimulatedDisks() as disks:
                self._images.append(disks.image())
            case "log-compacted", SimulatedDisks() as disks if site.claim is not None:
                disks.compact()
            case "election", SimulatedDisks() as disks if site.archivers:
                disks.elect()
            case _:
                return False
        return True

    def _inject_into_archiver(self, kind: str, site: Site, seconds: float) -> None:
        until = self.world.now + self._random.uniform(0.0, seconds)
        match kind:
            case "ray-crash":
                site.crash()
            case "archiver-crash" | "archiver-twin":
                site.replace_archiver(lives=kind == "archiver-twin")
            case "archiver-pause" if site.archivers:
                self._random.choice(site.archivers).paused_until = until
            case "lost-answers":
                site.bucket.loss = self._random.choice((0.0, 0.0, 0.05, 0.2))
            case "bucket-away":
                site.bucket.away_until = until
            case "unmounted":
                site.bucket.flapping = self._random.choice((0.0, 0.4))
            case "snapshots-hidden":
                self._objects.hides_snapshots = True
                self.world.at(until, lambda _: setattr(self._objects, "hides_snapshots", False))
            case "impatience":
                site.is_impatient = self._random.random() < 0.7
            case "stranger" if not site.archivers and self._is_owned():
                site.name = "stranger"
                site.submit()
            case "stop" | "destroy":
                site.stop(destroys=kind == "destroy")

    def _is_owned(self) -> bool:
        """Whether the archive has a cluster, and keeps it."""
        return "destroy" not in self._rates and format.claim_name(1) in self._objects.contents

    def _check_readable(self) -> None:
        """The loss of all disks at this moment leaves a whole chain."""
        listing = self._objects.listing()
        run, begun = format.newest_runs(listing)
        stored = self._objects.contents.get(format.claim_name(run))
        if stored is None or (claim := format.decode_claim(stored, URL, run)).destroyed:
            return
        begun = begun if begun >= claim.since else 0
        try:
            newest_chain(format.objects_of_runs(listing), claim.since, begun, URL)
        except ArchiveCorrupt as error:
            raise Violation("archive-is-whole", str(error)) from None

    def _is_small(self) -> bool:
        objects = format.objects_of_runs(self._objects.listing())
        disks = self._sites[0].disks
        assert disks is not None
        state_bytes = sum(len(piece.records) for piece in disks.copy(1))
        return sum(each.size_bytes for each in objects) <= 3 * state_bytes + 2 * SIZES.log_bytes

    def _describe_state(self) -> str:
        return f"serving: {[site.id for site in self._sites if site.claim is not None]}"
