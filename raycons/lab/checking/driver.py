"""Runs a search over many seeds, and confirms each violation by replaying it."""

import contextlib
import dis
import inspect
import pickle
import time
import traceback
from bdb import BdbQuit
from collections import deque
from collections.abc import Callable, Generator, Iterator
from dataclasses import replace
from types import CodeType
from typing import Any

from rich.console import Console

from raycons.arguments import check_int
from raycons.errors import BadArgument, Unavailable
from raycons.lab.bench.suite.progress import ShowStep, progress_bar
from raycons.lab.checking.contract import Counterexample, Run, Search
from raycons.lab.checking.nodes.faults import check_switch
from raycons.lab.checking.nodes.search import NodeSearch
from raycons.lab.checking.result import MAX_VIOLATIONS, CheckResult
from raycons.lab.checking.variant_search import VariantSearch
from raycons.lab.nodes.host import is_node_class
from raycons.lab.variants.runner import pickle_with_class
from raycons.runtime.client.background import background
from raycons.runtime.cluster.hosts import install_raycons
from raycons.runtime.cluster.ray_connection.connecting import join_or_start_ray
from raycons.runtime.cluster.ray_connection.shipping import lacks_raycons, worker_runtime_env

LIVENESS = ("progress", "eventually")  # their counterexamples come last
MAX_SKIPPED = 10  # the search ends if so many seeds fail to start before one succeeds
MAX_EXHAUSTED = 10  # or if so many run out of timer calls, which takes long
BAR_INTERVAL_S = 0.5  # between two updates of the progress, in a terminal or a notebook
LOG_INTERVAL_S = 30.0  # and elsewhere
RANDOM = "draw from self.random instead"
CLOCK = "a simulation has its own clock, which a Node reads as self.now"
ADVICE = {
    **dict.fromkeys(["random", "numpy", "secrets", "uuid"], RANDOM),
    **dict.fromkeys(["time", "datetime"], CLOCK),
}


def check(
    protocol: str | type,
    *,
    seeds: int | None = None,
    first_seed: int = 0,
    parallel: int = 1,
    strict: bool = False,
    **options: Any,
) -> CheckResult:
    """Run a protocol through random faults in the simulator, and shrink the runs that are unsafe.

    This tests the properties of `Experiment.check`, and whether a variant's quorums intersect. It
    is not a proof, and it does not test membership changes. The result says what was exercised.

    An exception in a variant is raised with its seed and steps. After Ctrl-C, the
    KeyboardInterrupt shows the findings so far, and has them in its `result` attribute.

    For a `Node`, it tests linearizability, agreement on `decide`, and progress once the faults end.
    An assertion or exception in a handler is a violation, too. A last run has no faults, and
    yields a remark if elections never end. A `Node` takes only these options:

    - `faults`: the fault model, which replaces the class's. See `Faults`.
    - `always`: a function that must return true after every step, or a list of them. It takes a
      dictionary of the running nodes by name, and must not change them.
    - `eventually`: the same, but it must become true and stay true once faults and clients stop.
    - `linearizable=False` accepts any results, and `liveness=False` accepts runs without progress.
    - `replicas` (by default three to five) and `keys` (by default 1).

    Args:
        protocol: a subclass of `Raft`, `MultiPaxos` or `Node`, or the name of a protocol.
        seeds: the number of runs; by default 200, or 4,000 for a `Node`. The search stops after
            three violations.
        first_seed: the seed of the first one.
        parallel: above 1, the number of Ray tasks that run seeds at a time. The result is the same.
        strict: if True, a remark makes the result false, too.
        **options: arguments of `Experiment` that all runs share, such as `replicas=5`. By default,
            the runs have three to five members, with and without pre-vote.

    Raises:
        Unavailable: no cluster became available, so nothing could be checked.
        NodeError: a `Node` used its interface incorrectly or caused a storm of messages, or a
            predicate returned no truth value or raised an exception other than AssertionError.
    """
    first_seed = check_int("first_seed", first_seed)
    parallel = check_int("parallel", parallel, least=1)
    if "backend" in options or "seed" in options:
        raise BadArgument("check always simulates its own seeds: leave out backend= and seed=")
    search = _search_for(protocol, options)
    count = search.default_seeds if seeds is None else check_int("seeds", seeds, least=1)
    result = CheckResult(strict=check_switch("strict", strict))
    try:
        while not _collect(search, range(first_seed, first_seed + count), parallel, result):
            assert isinstance(search, NodeSearch)
            search.require_decisions()
            result = CheckResult(strict=result.strict)
    except BdbQuit:  # showing a counterexample would stop at the breakpoint again
        raise
    except (Exception, KeyboardInterrupt) as error:
        if result.violations or isinstance(error, KeyboardInterrupt):
            error.add_note(f"\ncheck stopped early. {result}")
            vars(error).setdefault("result", result)
        raise
    return result


def _search_for(protocol: Any, options: dict[str, Any]) -> Search:
    if is_node_class(protocol):
        return NodeSearch(protocol, options)
    return VariantSearch(protocol, options)


def _collect(search: Search, seeds: range, parallel: int, result: CheckResult) -> bool:
    """Add the runs in the order of their seeds, so that `parallel` cannot change the result.

    Returns False if the search must start over, because it has demanded too little.
    """
    runs, exhausted = _runs(search, seeds, parallel), 0
    with contextlib.closing(runs), _progress(len(seeds), result) as show_progress:
        for seed in seeds:
            show_progress()
            try:
                if (run := next(runs)).outdated:
                    return False
                result._add(seed, run)  # before shrinking, which Ctrl-C may interrupt
                if run.violation is not None:
                    result.violations[-1] = _confirm(search, run.violation)
                    result.violations.sort(
                        key=lambda found: (found.invariant in LIVENESS, len(found._steps))
                    )
            except Exception as error:
                error.add_note(f"To repeat this run, pass first_seed={seed}, seeds=1 to check.")
                raise
            exhausted += run.exhausted
            if len(result.violations) == MAX_VIOLATIONS or exhausted == MAX_EXHAUSTED:
                break
            if not result.seeds and result.skipped == min(len(seeds), MAX_SKIPPED):
                raise Unavailable.timed_out(run.skipped)
    if isinstance(search, NodeSearch) and not result.violations:
        run = search.run_healthy(seeds[0])
        result._remarks = {**run.remarks, **result._remarks}
        result.violations += [_confirm(search, run.violation)] if run.violation else []
    return not run.outdated


def _runs(search: Search, seeds: range, parallel: int) -> Generator[Run]:
    if parallel == 1:
        return (search.run(seed) for seed in seeds)
    return run_in_tasks(search, seeds, parallel)


def _confirm(search: Search, found: Counterexample) -> Counterexample:
    """Shrink a violation that replays. One that does not is still reported, since it happened."""
    if search.reproduces(found) and search.reproduces(shrunk := search.shrink(found)):
        return shrunk
    warning = f"A replay of this run ended differently. {likely_cause(search.protocol)}"
    return replace(found, explanation=f"{found.explanation}\n\n{warning}")


@contextlib.contextmanager
def _progress(total: int, result: CheckResult) -> Iterator[Callable[[], None]]:
    """A function that shows the progress when that is due. A short check shows nothing."""
    console = Console(stderr=True)
    interval_s = BAR_INTERVAL_S if console.is_terminal or console.is_jupyter else LOG_INTERVAL_S
    due_at = time.monotonic() + interval_s
    show: ShowStep | None = None
    with contextlib.ExitStack() as stack:

        def show_if_due() -> None:
            nonlocal due_at, show
            if time.monotonic() >= due_at:
                show = show or stack.enter_context(progress_bar(total, console))
                show(result.seeds + result.skipped, f"seeds, {len(result.violations)} failed", "")
                due_at = time.monotonic() + interval_s

        yield show_if_due


def likely_cause(protocol: object) -> str:
    """Guess why runs do not replay: name the method to fix, or else the usual causes."""
    for _, method in inspect.getmembers(protocol, inspect.isfunction):
        if (method.__module__ or "").startswith("raycons."):
            continue
        for name in _global_names(method.__code__):
            if (package := _package_of(method.__globals__.get(name))) in ADVICE:
                return f"The likely cause is that {method.__name__} uses {name}: {ADVICE[package]}."
    return (
        "The likely cause is state that outlives a run, in a class attribute or a global. Others "
        "are randomness that is not from self.random, the real clock, and the order of a set of "
        "strings, which differs between processes."
    )


def _global_names(code: CodeType) -> Iterator[str]:
    for instruction in dis.get_instructions(code):
        if instruction.opname == "LOAD_GLOBAL":
            yield instruction.argval
        elif isinstance(instruction.argval, CodeType):  # a lambda or a comprehension
            yield from _global_names(instruction.argval)


def _package_of(value: object) -> str:
    owner = getattr(value, "__self__", value)  # `random.random` is a method of a hidden instance
    module = inspect.getmodule(owner) or inspect.getmodule(type(owner))
    return module.__name__.partition(".")[0] if module else ""


def run_in_tasks(search: Search, seeds: range, parallel: int) -> Generator[Run]:
    """Yield the runs in the order of their seeds. Closing the generator cancels the tasks."""
    import ray  # only a parallel check needs it

    users = search.protocol if isinstance(search.protocol, type) else type(search)
    pickled = pickle_with_class(search, users, *search.functions)
    join_or_start_ray()
    task: Any = ray.remote(_run_seeds)

    def submit(batch: range) -> Any:
        return task.options(runtime_env=worker_runtime_env() or {}).remote(pickled, batch)

    def fetch(batch: range, pending: Any) -> list[Run | Exception]:
        try:
            return list(ray.get(pending))
        except ray.exceptions.RayError as error:
            if not lacks_raycons(error):
                raise
        if worker_runtime_env() is None:
            background().run(install_raycons())
        return list(ray.get(submit(batch)))

    submitted: deque[tuple[range, Any]] = deque()
    running: list[Any] = []
    try:
        while seeds or submitted:
            while seeds and len(running) < parallel:
                batch, seeds = seeds[: search.seeds_per_task], seeds[search.seeds_per_task :]
                running.append(submit(batch))
                submitted.append((batch, running[-1]))
            if submitted[0][1] in running:
                _, running = ray.wait(running)
                continue
            batch, finished = submitted.popleft()
            for seed, run in zip(batch, fetch(batch, finished), strict=False):
                if isinstance(run, Exception):
                    search.run(seed)  # raises it here, with its own type and traceback
                    raise run
                yield _with_protocol(run, search.subject)
    finally:
        for pending in running:
            ray.cancel(pending)


def _run_seeds(pickled: bytes, seeds: range) -> list[Run | Exception]:
    search: Search = pickle.loads(pickled)
    runs: list[Run | Exception] = []
    for seed in seeds:
        try:
            runs.append(_with_protocol(search.run(seed), None))
        except Exception:  # noqa: BLE001 - as text, since the user's exception may not pickle
            return [*runs, RuntimeError(f"a run failed in a Ray task:\n{traceback.format_exc()}")]
    return runs


def _with_protocol(run: Run, protocol: object) -> Run:
    """The user's class does not travel back, since unpickling it would overwrite its methods."""
    if run.violation is None:
        return run
    return run._replace(violation=replace(run.violation, _protocol=protocol))
