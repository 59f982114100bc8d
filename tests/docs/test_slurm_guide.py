"""A reader's way through docs/guides/slurm.md, on a real SLURM."""

import re
import shlex
import shutil

import pyarrow.parquet
import pytest

from tests.cli.sandbox import Sandbox
from tests.deploy.slurm import WITHIN_S, Slurm
from tests.deploy.test_slurm import SCRIPT, Job, set_partition, slurm  # noqa: F401 - a fixture
from tests.docs.pages import read
from tests.waiting import eventually

PAGE = read("docs/guides/slurm.md")
FILES = dict(re.findall(r"Save this as `(\S+)`.*?```python\n(.*?)```", PAGE, re.DOTALL))
ROWS = 80_000

# In place of the model: the later half of the rows waits for the file `go`.
MODEL = "time.sleep(1)"
GATE = f"while batch['id'][0] >= {ROWS // 2} and not os.path.exists('go'): time.sleep(0.2)"
# All must fit on two CPUs. Ray starts tasks in any order, so the gate could block an early one.
WORKERS = "parallel=4,"


def command(beginning: str) -> list[str]:
    """The first command of the page that begins with these words."""
    return shlex.split(re.findall(rf"^{beginning} .*", PAGE, re.MULTILINE)[0])


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_the_job_of_the_guide_goes_on_after_its_time_limit(
    slurm: Slurm,  # noqa: F811
    sandbox: Sandbox,
) -> None:
    folder = sandbox.root
    job = Job(slurm, folder)
    assert MODEL in FILES["job.py"] and WORKERS in FILES["job.py"]
    program = FILES["job.py"].replace(MODEL, GATE).replace(WORKERS, f"{WORKERS} num_cpus=0.25,")
    (folder / "job.py").write_text("import os\n" + program)
    (folder / "make_inputs.py").write_text(FILES["make_inputs.py"])
    shutil.copy(SCRIPT, folder)
    slurm.run(*command("python"))
    # The test decides when the time is up.
    submit = [re.sub("--time=.*", "--time=4:00:00", word) for word in command("sbatch")]
    job.id = slurm.run(*submit).split()[-1]
    log = folder / f"slurm-{job.id}.out"
    (folder / "output").symlink_to(log)  # which the fixture shows after a failure

    def has_half() -> bool:
        return log.exists() and f"count: {ROWS // 2:,} of {ROWS:,} rows" in job.output

    eventually(has_half, within_s=WITHIN_S, what="half of the rows")
    set_partition(slurm, "DOWN")
    slurm.run("scontrol", "update", f"JobId={job.id}", "EndTime=now+150")
    job.wait_for_end("PENDING")
    status = slurm.run(*command("raycons status"))
    assert re.search(rf"count .* unfinished .* {ROWS // 2:,} .* {ROWS:,}", status)

    (folder / "go").touch()
    slurm.run("scontrol", "update", f"JobId={job.id}", "TimeLimit=4:00:00")
    set_partition(slurm, "UP")
    eventually(lambda: "continued from" in job.output, within_s=WITHIN_S, what="the second run")
    job.wait_for_end("COMPLETED")
    counts = pyarrow.parquet.read_table(folder / "counts").sort_by("id")
    assert counts.to_pydict() == {"id": [*range(ROWS)], "words": [3] * ROWS}
    assert (folder / "counts" / "_SUCCESS").exists()
    grep = command("grep")[:-1]
    shown = re.findall(grep[-1].replace("(", "(?:") + " .*", PAGE, re.MULTILINE)
    logged = slurm.run(*grep, log.name)
    assert len(shown) == 6 and "--cancel" not in logged
    for line in shown:
        words = re.split(r"/home/|, \d+ per second", line)[0]  # without paths, times and rates
        assert words in logged
