"""Runs the programs with the raycons in the current directory, and saves their outcomes."""

import logging
import sys
import traceback
from pathlib import Path

import msgspec

import raycons
from tools.regressions import on_ray, simulated
from tools.regressions.comparison import Outcome


def main(examples: str, output: str, *words: str) -> None:
    """Run the programs that have all these words in their names."""
    assert Path(raycons.__file__).is_relative_to(Path.cwd()), f"imported {raycons.__file__}"
    for queues in ("raycons.queues", "raycons.features.queues"):  # some items fail on purpose
        logging.getLogger(queues).setLevel(logging.CRITICAL)
    outcomes = {}
    with on_ray.Clusters() as clusters:
        for name, program in (*simulated.programs(Path(examples)), *on_ray.programs(clusters)):
            if set(words) <= set(name.split()):
                try:
                    outcomes[name] = program()
                except Exception as error:  # noqa: BLE001 - the comparison reports it
                    traceback.print_exc()
                    outcomes[name] = Outcome(error=repr(error))
    Path(output).write_bytes(msgspec.json.encode(outcomes))


if __name__ == "__main__":
    main(*sys.argv[1:])
