"""gRPC's health service. As etcd's, it needs no user, and reports SERVING also without a leader."""

from raycons.features.etcd.calls import parse_message
from raycons.features.etcd.schema import message_class
from raycons.features.etcd.server.contract import Call, Code, Status

_Request, _Response = message_class("HealthCheckRequest"), message_class("HealthCheckResponse")
_SERVING = _Response(status="SERVING").SerializeToString()
_SERVICE_UNKNOWN = _Response(status="SERVICE_UNKNOWN").SerializeToString()


def _check(call: Call, data: bytes) -> None:
    if parse_message(_Request, data).service:  # only the server as a whole has a status
        call.end(Status(Code.NOT_FOUND, "unknown service"))
    else:
        call.reply(_SERVING)


def _watch(call: Call, data: bytes) -> None:
    """The status never changes, so the call stays open after the first response."""
    call.send(_SERVICE_UNKNOWN if parse_message(_Request, data).service else _SERVING)


HEALTH_ROUTES = {"/grpc.health.v1.Health/Check": _check, "/grpc.health.v1.Health/Watch": _watch}
