"""What a batch is apart from its data, and the errors for those whose results will not come."""

from hashlib import blake2b
from typing import NamedTuple

import msgspec

from raycons.errors import BadArgument
from raycons.features.jobs.maps.core.runs import RunOptions


class RowCounts(NamedTuple):
    """The rows of a batch with an `output`."""

    done: int = 0
    failed: int = 0
    total: int = 0
    is_estimate: bool = False  # the total


class BatchSpec(msgspec.Struct, frozen=True, omit_defaults=True):
    """A batch, apart from its data. Defaults are not stored, so they must never change."""

    name: str
    total: int  # inputs
    attempts: int = 1
    delay_s: float = 0.0  # after the first attempt
    parallel: int = 0  # the number of workers; 0: as many as the cluster has room for
    options: bytes = b""  # of the Ray tasks or actors, pickled
    environment: bytes = b""  # the runtime environment of the program's Ray job, as JSON
    is_class: bool = False  # the function is an instance of it, which stays loaded
    function: bytes = b""  # packed; see `functions`
    program: str = ""  # batches with the same one can share the processes of their workers
    code: int = 0  # a hash of the function as it is stored
    source: str = ""  # a hash of the function's source text, or the user's `version`
    retried: int = 0  # units whose failures were stored up to this revision run again
    is_cancelled: bool = False
    is_keyed: bool = False  # units are known by their keys
    selection: bytes = b""  # the units of the inputs, packed, if they have keys; see `selection`
    fingerprint: str = ""  # of the function with all that it uses; earlier releases drop it
    data_fingerprint: str = ""  # of a part of that, for other versions of Python; see `fingerprint`
    redone: int = 0  # changes when some results are removed; see `provenance` and `failures`
    max_deaths: int = 0  # of a unit's workers, after which it fails; 0: see `blame`
    paused: str = ""  # why no unit may run until the next `map` or `retry`; "": they may
    later_delays_s: tuple[float, ...] = ()  # after further attempts; the last delay repeats
    batch_size: int = 0  # the most inputs in the list of one call; 0: the function takes one input
    concurrency: int = 1  # calls at a time in each worker
    at_most_s: float = 0.0  # for one attempt; 0: no limit
    max_failed: int = 0  # units, at which the batch pauses; 0: no limit
    function_name: str = ""  # for Ray's dashboard
    is_open: bool = False  # more inputs follow the `total` so far; see `publishing`
    ahead: tuple[int, int] = (0, 0)  # from, and before: units that run without being selected
    job: str = ""  # the Ray job of its units; see `jobs`
    is_detached: bool = True  # whether it runs while no program waits for it
    modules_fingerprint: str = ""  # see `snapshot`; one with the contents of ObjectRefs may follow
    # Each unit of `map_batches` has many rows; see `running.rows` and `running.row_unit`.
    output: str = ""  # the address of the results; "": they are in the cluster
    rows: RowCounts = RowCounts()  # at the start; those that are done belong to no selected unit
    kept_rows: int = 0  # done at the start, in units that are selected for their failed rows
    last_step: bytes = b""  # pickled; other bytes at each start
    # The ids of groups of failed rows with a later `retry` than `retried`, each with its revision.
    retried_groups: tuple[tuple[str, int], ...] = ()
    parameters: tuple[str, ...] = ()  # if `map` has got several iterables: a name for each
    variables: str = ""  # the id of the values that `env` has named; see `running.variables`
    limits_calls: bool = False  # the user has passed `attempts`; see `RetryPolicy`
    retried_below: int = 0  # units with lower numbers run only because they have failed before
    patterns: bytes = b""  # of its input files; see `stored_patterns`
    parts: tuple[tuple[str, bytes], ...] = ()  # of the function; see `user_code.parts`

    def has_other_code(self, before: BatchSpec) -> bool:
        """Whether the function has changed since that spec."""
        names = "fingerprint", "modules_fingerprint"
        is_same = all(digests_agree(getattr(self, name), getattr(before, name)) for name in names)
        return self.source != before.source or not is_same

    def has_other_workers(self, before: BatchSpec) -> bool:
        """Whether workers have to run with other options than under that spec."""
        names = "options", "batch_size", "concurrency", "at_most_s", "variables"
        return any(getattr(self, name) != getattr(before, name) for name in names)

    def retrying_group(self, id: str, revision: int) -> BatchSpec:
        """The spec in which the failed rows of this group get another try."""
        groups = dict(self.retried_groups) | {id: revision}
        return msgspec.structs.replace(self, retried_groups=(*groups.items(),))

    @property
    def delays_s(self) -> tuple[float, ...]:
        """The seconds after each attempt; the last one repeats."""
        return self.delay_s, *self.later_delays_s

    @property
    def has_rows(self) -> bool:
        """Whether its units count rows, time their own calls, and blame their own deaths."""
        return bool(self.output)

    @property
    def tries(self) -> bytes:
        """A digest that changes whenever failures get another try."""
        code = self.source, self.fingerprint, self.modules_fingerprint
        return _digest(*code, self.retried, *self.retried_groups)

    @property
    def round(self) -> bytes:
        """A digest that changes whenever the last step has to run again."""
        return _digest(self.last_step, self.retried, self.redone, *self.retried_groups)

    @property
    def run_options(self) -> RunOptions:
        """What planner and worker need of it."""
        return RunOptions(*(getattr(self, name) for name in RunOptions._fields))

    @property
    def is_growing(self) -> bool:
        """Whether a program has stored some of its inputs, and not yet the last one."""
        return self.is_open or any(self.ahead)

    @property
    def is_stopped(self) -> bool:
        """Whether no unit may run."""
        return self.is_cancelled or bool(self.paused)


def digests_agree(one: str, other: str) -> bool:
    """Whether two digests are equal as far as both go: earlier releases stored less, or nothing."""
    return one.startswith(other) or other.startswith(one)


def _digest(*parts: object) -> bytes:
    return blake2b(msgspec.msgpack.encode(parts), digest_size=8).digest()


def in_same_ray(job: str, other: str) -> bool:
    """Whether two jobs may be of one Ray. Each Ray numbers its jobs from the start.

    >>> in_same_ray("a/01", "a/02"), in_same_ray("a/01", "b/01"), in_same_ray("", "b/01")
    (True, False, True)
    """
    return len({each.partition("/")[0] for each in (job, other)} - {""}) < 2


def refusal(name: str, reason: str) -> BadArgument:
    """The error for a `map` whose inputs are not those of the batch with its name."""
    return BadArgument(
        f"job {name!r} {reason}. Choose another name, or delete the job and its results with "
        f"cluster.job({name!r}).delete(). To keep results when the inputs change, use key="
    )


class InputsReplaced(BadArgument):
    """The batch has other inputs now, without some that have no result."""


def inputs_replaced_error(spec: BatchSpec) -> InputsReplaced:
    """The error for those who wait for an input that the batch has no longer."""
    return InputsReplaced(
        f"job {spec.name!r} was restarted without some of these inputs: use "
        f"cluster.job({spec.name!r}) to get the current ones"
    )
