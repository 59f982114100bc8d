"""Faults and changes at random, for the model."""

from collections.abc import Callable
from functools import partial
from random import Random

from raycons.features.jobs.input_files.file import File
from raycons.features.jobs.maps.core.blame import DeathCause
from tests.features.jobs.map_batches.model import Model
from tests.features.jobs.map_batches.model_world import (
    Function,
)

# The second version is cut in other places, and has fewer shards.
A, EDITED, B = File("/in/a", 18, "1"), File("/in/a", 14, "2"), File("/in/other/a", 5, "1")
BROKEN = Function(
    "broken",
    raises=frozenset({(A.path, 1), (B.path, 4)}),
    crashes=frozenset({(A.path, 9)}),
    hangs=frozenset({(A.path, 14)}),
)


def run_story(seed: int) -> None:
    """Faults and changes at random, and then a calm end; raises AssertionError."""
    random = Random(seed)
    functions = [Function("first"), random.choice([Function("second"), BROKEN])]
    model = Model(
        {A.path: A, B.path: B},
        random.choice(functions),
        torn={(B.path, 2)} if random.random() < 0.1 else set(),
        if_changed=random.choice(["keep", "redo"]),
        batch_size=random.choice([1, 2, 4]),
        concurrency=random.choice([1, 1, 3]),
        part_s=random.choice([1.0, 2.0, 100.0]),
    )
    events = _events(model, random, functions)
    rate, crashes = random.choice([0.02, 0.05, 0.1]), 2  # a third one could blame a good row
    model.start_program()
    for _ in range(random.randrange(100, 700)):
        model.schedule()
        awake = model.awake()
        if not awake or random.random() < rate:
            random.choice(events)()
            continue
        process = random.choice(awake)
        # The moment before a file gets its name is short, and the most dangerous one.
        if random.random() >= (0.15 if process.next_step == "publish" else rate / 3):
            model.advance(process)
        elif process.can_sleep and random.random() < 0.7:
            model.give_up(process, random.choice([None, DeathCause.LOST]))
        else:
            crashes -= 1
            model.kill(process, DeathCause.CRASH if crashes >= 0 else None)
    for program in model.awake("program"):
        model.kill(program, None)
    if model.services.refused or model.has_had_broken_workers:
        # With the last row, or before the first success, nothing shows that the row is good.
        model.services.fail("api", 0.0)
        model.lose(everything=True)
        model.run_program()
        model.run()
        model.wake_all()
        model.retry()
    model.services.fail("api", 0.0)
    model.settle()


def _events(model: Model, random: Random, functions: list[Function]) -> list[Callable[[], None]]:
    def run_again() -> None:
        if not model.awake("program"):
            model.start_program()

    def edit_input() -> None:
        model.edit_input(A.path, EDITED if model.disk[A.path] == A else A)
        run_again()

    def add_or_remove_input() -> None:
        model.edit_input(B.path, None if B.path in model.disk else B)
        run_again()

    def edit_code() -> None:
        model.function = functions[functions.index(model.function) - 1]
        run_again()

    def lose_cluster() -> None:
        model.lose(everything=True)
        run_again()

    def wake() -> None:
        if sleepers := [each for each in model.processes if each.is_asleep]:
            sleeper = random.choice(sleepers)
            for _ in range(random.choice([1, 3, 50])):
                if sleeper in model.processes:
                    model.advance(sleeper)
            while sleeper in model.processes and not sleeper.can_sleep:
                model.advance(sleeper)

    def begin_outage() -> None:
        model.services.fail(random.choice(["api", "input", "output"]), random.choice([1.0, 30.0]))

    lose_second = partial(model.lose, everything=False)
    changes = [run_again, edit_input, add_or_remove_input, edit_code, model.retry]
    return [*changes, lose_cluster, lose_second, begin_outage, model.break_worker, wake, wake, wake]
