"""Calls with a list of inputs (`batch_size`): their results, and the next lists after an error."""

from collections.abc import Sequence
from typing import Any

from raycons.errors import GiveUp


def results_of(returned: Any, count: int) -> list[Any]:
    """The results of a call with `count` inputs; raises GiveUp unless there is one for each.

    >>> results_of([1, 2], 3)
    Traceback (most recent call last):
    raycons.errors.GiveUp: with batch_size, the function must return one result for each input, \
in the same order; it returned 2 for 3
    """
    # A tuple is mostly `labels, scores`, which would pass for the results of two inputs.
    is_sequence = isinstance(returned, Sequence) and not isinstance(returned, str | bytes | tuple)
    has_rows = getattr(returned, "shape", ()) or getattr(returned, "ndim", 0)
    # A loop over a table gets its columns.
    if not (is_sequence or has_rows) or hasattr(returned, "columns"):
        raise GiveUp(
            "with batch_size, the function must return a list or an array with one result for "
            f"each input; it returned a {type(returned).__name__}. For several lists, return "
            'list(zip(a, b)); for a table, return its rows, for example with to_dict("records")'
        )
    results = [*returned]
    if len(results) != count:
        raise GiveUp(
            "with batch_size, the function must return one result for each input, in the same "
            f"order; it returned {len(results)} for {count}"
        )
    # The pickle of a tensor's row would contain the whole tensor.
    return [row.clone() for row in results] if hasattr(returned, "untyped_storage") else results


def halves[T](inputs: Sequence[T]) -> list[list[T]]:
    """The lists to call after these inputs have raised; the last is next, as on a stack.

    >>> halves([1, 2, 3])
    [[2, 3], [1]]
    """
    half = len(inputs) // 2
    return [[*inputs[half:]], [*inputs[:half]]]


def singles[T](inputs: Sequence[T]) -> list[list[T]]:
    """As `halves`, after `results_of` has raised: a result of a fixed length could fit a half.

    >>> singles([1, 2, 3])
    [[3], [2], [1]]
    """
    return [[each] for each in reversed(inputs)]
