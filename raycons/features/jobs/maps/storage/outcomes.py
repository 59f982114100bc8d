"""What a unit has returned or raised, as bytes."""

import io
import pickle
import traceback

from raycons.errors import UnitFailed
from raycons.features.jobs.maps.storage.encoding import PlainUnpickler
from raycons.features.user_functions.failures import causes
from raycons.runtime.serialization.pickles import dumps, loads
from raycons.util.masking import masked, masked_pickle

_TRANSIENT = b"T"  # follows the pickle of a failure, where earlier releases ignore it


class _RemoteTraceback(Exception):
    """The cause of a unit's exception: the traceback of its worker, as text."""

    def __str__(self) -> str:
        return f'\n"""\n{self.args[0]}"""'


def encode_failure(error: BaseException, *, is_transient: bool = False) -> bytes:
    """The stored form of what a unit raised: the exception, and the same as text.

    >>> decode_failure(encode_failure(KeyError("page")))
    KeyError('page')
    """
    text = masked("".join(traceback.format_exception(error)))
    mark = _TRANSIENT if is_transient else b""
    return pickle.dumps((_pickle_error(error), type_and_message(error), text)) + mark


def is_transient_failure(data: bytes) -> bool:
    """Whether the next run of the program should retry the unit with this stored failure."""
    return data.endswith(_TRANSIENT)


def decode_failure(data: bytes) -> Exception:
    """The exception, whose cause has the traceback of the worker.

    It is a UnitFailed with the same message if this process cannot read the unit's own.
    """
    pickled, words, text = pickle.loads(data)
    error = _unpickle_error(pickled) or UnitFailed(words)
    error.__cause__ = _RemoteTraceback(text)
    return error


def failure_text(data: bytes) -> tuple[str, str]:
    """A stored failure in one line, and its traceback. It runs no code of the user's.

    >>> failure_text(encode_failure(KeyError("page")))[0]
    "KeyError: 'page'"
    """
    _, words, text = _TextOnly(io.BytesIO(data)).load()
    return words, text


class _TextOnly(PlainUnpickler):
    refusal = "a stored failure must not refer to classes, but this one refers to"


def describe_failure(error: BaseException) -> tuple[str, str]:
    """What `decode_failure` has returned, in one line, and its traceback in the worker."""
    cause = error.__cause__
    return type_and_message(error), cause.args[0] if isinstance(cause, _RemoteTraceback) else ""


def _pickle_error(error: BaseException) -> bytes:
    """The exception in bytes that can be read again; b"" if there are none."""
    try:
        data = masked_pickle(dumps(error))
    except Exception:  # noqa: BLE001  the user's classes may raise anything
        return b""
    # It fails if the exception's class has other arguments than the exception.
    return data if _unpickle_error(data) else b""


def _unpickle_error(pickled: bytes) -> Exception | None:
    try:
        error = loads(pickled)
    except Exception:  # noqa: BLE001  a module is missing, or the user's classes raise anything
        return None
    # Any other one would end the reader's loop, or its program, instead of telling of a failure.
    is_error = isinstance(error, Exception) and not isinstance(
        error, StopIteration | StopAsyncIteration
    )
    return error if is_error else None


def type_and_message(error: BaseException) -> str:
    """The name of the exception's class, and its message.

    >>> type_and_message(SystemExit(2)), type_and_message(KeyboardInterrupt())
    ('SystemExit: 2', 'KeyboardInterrupt')
    >>> type_and_message(ExceptionGroup("unhandled errors in a TaskGroup", [KeyError(1)] * 2))
    'KeyError: 1'
    """
    if isinstance(error, BaseExceptionGroup):  # its own message names no cause
        return "; ".join(dict.fromkeys(map(type_and_message, causes(error))))
    name = type(error).__name__
    try:
        message = masked(str(error))
    except Exception:  # noqa: BLE001  the user's classes may raise anything
        message = ""
    return f"{name}: {message}" if message else name


def unreadable_result(number: int, batch: str, error: Exception) -> UnitFailed:
    """What stands for a result on which `loads` has raised this error."""
    failure = UnitFailed(
        f"unit {number} of job {batch!r} has a result that this program cannot unpickle: "
        f"{type_and_message(error)}"
    )
    failure.__cause__ = error
    return failure
