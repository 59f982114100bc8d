"""Runs a function for `map_batches` on the first rows of its inputs, in the calling process."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any, Literal

from raycons.features.jobs.input_files.listing import Source
from raycons.features.jobs.input_files.tables.formats import require_pyarrow


def preview(
    function: Callable[..., Any],
    inputs: Source,
    rows: int = 20,
    *,
    batch_size: int | Literal["auto"] | None = 1024,
    batch_format: Literal["numpy", "pandas", "pyarrow"] = "numpy",
    zero_copy_batch: bool = True,
    columns: Sequence[str] | None = None,
    column_types: Mapping[str, Any] | None = None,
    read_options: Mapping[str, Any] | None = None,
    schema: Any = None,
    fn_args: Iterable[Any] | None = None,
    fn_kwargs: Mapping[str, Any] | None = None,
    fn_constructor_args: Iterable[Any] | None = None,
    fn_constructor_kwargs: Mapping[str, Any] | None = None,
    timeout: float | None = None,
) -> Any:
    """Call `function` on the first `rows` input rows, and return the results as an Arrow table.

    Rows are read and converted as in `Cluster.map_batches`, which describes the other arguments.
    The function runs in the calling thread, without starting Ray or writing files, so
    `breakpoint()` works and exceptions reach you directly. Malformed lines are skipped with a
    warning. `timeout` limits the time to list the inputs, in seconds; it never interrupts the
    function.

    Raises:
        BadArgument: no file matches, or the results do not fit one schema.
        FileDamaged: an input cannot be read.
        FileUnreachable: the listing timed out.
        GiveUp: a result cannot be stored.
    """
    given = SimpleNamespace(locals())
    require_pyarrow()
    from raycons.features.jobs.map_batches.local_run import run_locally

    return run_locally(given, rows, timeout)
