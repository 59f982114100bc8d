"""What an error says about its cause: the row, the worker, or an outage.

It recognizes the errors of HTTP, cloud and gRPC clients by their names, and imports none of them.
"""

import errno
import re
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum, auto
from typing import Any

from raycons.errors import FileChanged, FileUnreachable, GiveUp, OutputUnreachable
from raycons.features.buckets.errors import is_transient
from raycons.features.user_functions.failures import causes

MAX_CHAIN = 20  # causes of one error

_HTTPX_CLASSES = {"NetworkError", "ProxyError", "RemoteProtocolError", "TimeoutException"}
_NETWORK_CLASSES = {
    "aiohttp": {"ClientConnectionError", "ClientPayloadError"},
    "botocore": {"ConnectionError", "HTTPClientError", "IncompleteReadError"},
    "google": {"RetryError", "TransportError"},
    "http": {"IncompleteRead"},
    "httpx": _HTTPX_CLASSES,
    "httpx2": _HTTPX_CLASSES,
    "openai": {"APIConnectionError"},
    "requests": {"ChunkedEncodingError", "ConnectionError", "RetryError", "Timeout"},
    "builtins": {"ConnectionError", "TimeoutError"},
}
_CONNECT_CLASSES = {  # the request was never sent
    "aiohttp": {"ClientConnectorError", "ConnectionTimeoutError"},
    "botocore": {"EndpointConnectionError"},
    "builtins": {"ConnectionRefusedError"},
    "httpcore": {"ConnectError", "ConnectTimeout", "PoolTimeout"},
    "httpcore2": {"ConnectError", "ConnectTimeout", "PoolTimeout"},
    "httpx": {"ConnectError", "ConnectTimeout", "PoolTimeout"},
    "httpx2": {"ConnectError", "ConnectTimeout", "PoolTimeout"},
    "socket": {"gaierror"},
    "urllib3": {"ConnectTimeoutError"},
}
_TRANSFER_CLASSES = _NETWORK_CLASSES | {  # without those that also wrap a failure to connect
    "botocore": {"HTTPClientError", "IncompleteReadError"},
    "builtins": {
        "BrokenPipeError",
        "ConnectionAbortedError",
        "ConnectionResetError",
        "TimeoutError",
    },
    "google": set(),
    "http": {"HTTPException"},
    "openai": set(),
    "requests": {"ChunkedEncodingError", "ReadTimeout", "RetryError"},
}
_GRPC_CLASSES = {"grpc": {"RpcError"}, "google": {"GoogleAPICallError"}}
_GRPC_STATUSES = {
    "UNAUTHENTICATED": 401,
    "PERMISSION_DENIED": 403,
    "RESOURCE_EXHAUSTED": 429,
    "INTERNAL": 500,
    "UNAVAILABLE": 503,
    "DEADLINE_EXCEEDED": 504,
}
# gRPC also reports its fixed size limits as RESOURCE_EXHAUSTED, and a bad certificate as
# UNAVAILABLE. Only the text shows that a retry cannot help.
_GRPC_PERMANENT = re.compile(
    "larger than max|exceeds maximum size|metadata size exceeds hard limit"
    "|CERTIFICATE_VERIFY_FAILED|Hostname Verification Check failed|is not in peer certificate"
)
# A connection that breaks in the middle of a call is UNAVAILABLE, too.
_GRPC_LOST = re.compile(
    "Stream removed|(Socket|Transport) closed|Connection reset|Broken pipe|recvmsg|sendmsg"
    "|(ping|keepalive|watchdog) timeout|Cancelling all calls|Too many pings"
)
_GRPC_UNSENT = re.compile("failed to connect|last error:")  # which may quote one of those
_CERTIFICATE_CLASSES = {
    "aiohttp": {"ServerFingerprintMismatch"},
    "ssl": {"SSLCertVerificationError"},
    "urllib3": {"CertificateError"},
}
# The error codes of `botocore.retries`. Many AWS services send them with the status 400.
_AWS_THROTTLED = re.compile(
    "Throttl|TooManyRequests|ThroughputExceeded|(Request|Bandwidth)LimitExceeded|SlowDown"
    "|^LimitExceededException|TransactionInProgress|PriorRequestNotComplete"
)
_AWS_UNAVAILABLE = re.compile(
    "RequestTimeout|IDPCommunicationError|ReplicatedWriteConflict|BadDigest"
)
_AWS_DENIED = re.compile("AccessDenied|ExpiredToken|UnrecognizedClient")
_AWS_STATUSES = {_AWS_THROTTLED: 429, _AWS_UNAVAILABLE: 503, _AWS_DENIED: 403}
_NETWORK_ERRNOS = errno.ENETDOWN, errno.ENETUNREACH, errno.EHOSTDOWN, errno.EHOSTUNREACH
_REFUSALS = PermissionError, IsADirectoryError, NotADirectoryError


class Symptom(Enum):
    """The kinds of errors."""

    ROW = auto()  # certainly that of the row, as GiveUp is
    UNKNOWN = auto()  # of the row or the worker
    ACCESS = auto()  # an input is missing or forbidden, perhaps only on this host
    THROTTLED = auto()  # the status 429
    DENIED = auto()  # 401 or 403
    UNAVAILABLE = auto()  # no connection, 408, 503 or 529: the call had no effect
    SERVICE = auto()  # a lost connection, a timeout or most other 5xx: it may have had one
    OVERDUE = auto()  # a coroutine was cancelled after `at_most`
    INPUT = auto()  # the storage of an input has failed
    OUTPUT = auto()  # that of the output, for which no row is ever to blame

    @property
    def is_storage(self) -> bool:
        """Whether something has failed that worked when the job started."""
        return self in (Symptom.INPUT, Symptom.OUTPUT)

    @property
    def is_transient(self) -> bool:
        """Whether the same call may succeed later."""
        return self not in (Symptom.ROW, Symptom.UNKNOWN, Symptom.ACCESS)


_BY_STATUS = {
    **dict.fromkeys(range(500, 600), Symptom.SERVICE),
    **dict.fromkeys((408, 503, 529), Symptom.UNAVAILABLE),
    **dict.fromkeys((501, 505), Symptom.UNKNOWN),  # the server does not support the request
    **dict.fromkeys((401, 403), Symptom.DENIED),
    429: Symptom.THROTTLED,
}


def symptom_of(error: BaseException) -> Symptom:
    """That of an error of the user's function. The outermost cause with a meaning decides.

    A transient error is SERVICE if any request in its chain may have had an effect.

    >>> symptom_of(ConnectionResetError()).name, symptom_of(KeyError()).name
    ('SERVICE', 'UNKNOWN')
    """
    if isinstance(error, GiveUp):
        return Symptom.ROW
    if isinstance(error, BaseExceptionGroup):
        found = {*map(symptom_of, causes(error))}
        mixed = Symptom.SERVICE if all(each.is_transient for each in found) else Symptom.UNKNOWN
        return found.pop() if len(found) == 1 else mixed
    for each in _chain(error):
        if isinstance(each, FileChanged | FileUnreachable):
            return storage_symptom_of(each)
        if _is_permanent(each):
            return Symptom.UNKNOWN
        if status := _status_of(each):
            symptom = _BY_STATUS.get(status, Symptom.UNKNOWN)
        elif _is_connect_error(each) or _is_among(each, _NETWORK_CLASSES):
            is_unsent = any(map(_is_connect_error, _chain(each)))
            symptom = Symptom.UNAVAILABLE if is_unsent else Symptom.SERVICE
        else:
            continue
        return Symptom.SERVICE if symptom.is_transient and _may_have_effect(error) else symptom
    return Symptom.UNKNOWN


def storage_symptom_of(error: BaseException) -> Symptom:
    """That of an error with which raycons has failed to read or write a file."""
    if isinstance(error, OutputUnreachable):
        return Symptom.OUTPUT
    if not isinstance(error, FileUnreachable):
        return Symptom.ACCESS if isinstance(error, FileChanged) else Symptom.ROW
    cause = error.__cause__ or error.__context__
    if isinstance(cause, OSError) and cause.errno:
        return Symptom.ACCESS if isinstance(cause, _REFUSALS) else Symptom.INPUT
    is_refusal = isinstance(cause, Exception) and not is_transient(cause)
    return Symptom.ACCESS if is_refusal else Symptom.INPUT


def _chain(error: BaseException) -> Iterator[BaseException]:
    for _ in range(MAX_CHAIN):
        yield error
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if cause is None:
            return
        error = cause


def _is_permanent(error: Any) -> bool:
    """Whether no retry can help, although the class or the status of the error suggests it."""
    with suppress(Exception):  # the user's properties may raise anything
        if _is_among(error, _GRPC_CLASSES):
            return bool(_GRPC_PERMANENT.search(str(error)))
        if _is_among(error, {"openai": {"ConflictError", "InternalServerError"}}):
            return bool(error.response.headers.get("x-should-retry") == "false")
    # Clients pass the error that they wrap to the constructor, and may suppress the context.
    wrapped = (it for each in _chain(error) for it in (each, *each.args))
    is_network = _is_among(error, _NETWORK_CLASSES)
    return is_network and any(_is_among(it, _CERTIFICATE_CLASSES) for it in wrapped)


def _status_of(error: Any) -> int:
    """The HTTP status of a failed request, or its equivalent; 0: it has none."""
    with suppress(Exception):  # the user's properties may raise anything
        if _is_among(error, {"grpc": {"RpcError"}}):
            return _GRPC_STATUSES.get(error.code().name, 400)
        if _is_among(error, {"google": {"APIError", "GoogleAPICallError"}}):
            return int(error.code)
        if _is_among(error, {"botocore": {"ClientError"}}):
            code = error.response.get("Error", {}).get("Code") or ""
            code = code[:1].upper() + code[1:]  # event streams say "throttlingException"
            known = next((it for codes, it in _AWS_STATUSES.items() if codes.search(code)), 0)
            return known or int(error.response["ResponseMetadata"]["HTTPStatusCode"])
        if _is_among(error, {"openai": {"ConflictError"}}):  # its client retries a 409
            return 500
        for owner in (error, getattr(error, "response", None)):
            for name in ("status_code", "status"):
                if isinstance(status := getattr(owner, name, None), int) and 400 <= status < 600:
                    return status
    return 0


def _may_have_effect(error: BaseException) -> bool:
    """Whether a server may have processed this request, or one from which the caller fell back."""
    errors, harmless = [error], set[int]()
    for each in errors:
        # Clients suppress the context, so follow it regardless.
        links = [it for it in (each.__cause__, each.__context__) if it is not None]
        if _is_connect_error(each):
            if type(each).__module__ not in ("builtins", "socket"):  # it wraps the socket's error
                harmless |= {id(it) for it in links[:1] if type(it).__module__ == "builtins"}
        elif (
            _BY_STATUS.get(_status_of(each)) is Symptom.SERVICE
            or (_is_among(each, _TRANSFER_CLASSES) and id(each) not in harmless)
            or _is_lost_grpc_call(each)
        ):
            return True
        errors.extend(it for it in links if not any(it is seen for seen in errors))
    return False


def _is_lost_grpc_call(error: BaseException) -> bool:
    with suppress(Exception):  # the user's `__str__` may raise anything
        text = str(error) if _is_among(error, _GRPC_CLASSES) else ""
        return not _GRPC_UNSENT.search(text) and bool(_GRPC_LOST.search(text))
    return False


def _is_connect_error(error: BaseException) -> bool:
    has_no_route = isinstance(error, OSError) and error.errno in _NETWORK_ERRNOS
    return has_no_route or _is_among(error, _CONNECT_CLASSES)


def _is_among(error: BaseException, classes: dict[str, set[str]]) -> bool:
    return any(
        kind.__name__ in classes.get(str(kind.__module__).partition(".")[0], ())
        for kind in type(error).__mro__
    )
