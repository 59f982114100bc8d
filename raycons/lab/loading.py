"""Loads any saved results."""

import os
from pathlib import Path
from typing import Any

from raycons.lab.experiments.experiment import load_experiment
from raycons.lab.experiments.saved import SUFFIX
from raycons.lab.grids.results import Results


def load(path: str | os.PathLike[str]) -> Any:
    """Load saved results, without Ray.

    A .raycons file from `Experiment.save` gives an `Experiment` that has ended. The output folder
    of `sweep`, `raycons bench suite` or `raycons bench submit` gives `Results`, with a warning for
    each damaged file.

    Raises BadArgument if there are no readable results.
    """
    file = Path(path)
    if file.suffix.lower() == SUFFIX and not file.is_dir():
        return load_experiment(file)
    return Results(path)
