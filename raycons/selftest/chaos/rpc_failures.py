"""Ray's own fault injection, for the actor calls of members and clients."""

import json

ACTOR_CALL_RPC = "CoreWorkerService.grpc_client.PushTask"  # the RPC of an actor call
FAILURE_MODES = ("req_failure_prob", "resp_failure_prob", "in_flight_failure_prob")


def rpc_failure_environment(percent: int) -> dict[str, str]:
    """The environment variables with which a new Ray lets actor calls fail.

    There are three kinds of failure with this percentage each: the call is not sent; its answer is
    lost; or it is sent, but reported as failed at once, so that a retry overlaps with it.

    >>> rpc_failure_environment(0)
    {}
    """
    if not percent:
        return {}
    failures = {"num_failures": -1, **dict.fromkeys(FAILURE_MODES, percent)}
    return {
        "RAY_testing_rpc_failure": json.dumps({ACTOR_CALL_RPC: failures}),
        "RAY_testing_rpc_failure_avoid_intra_node_failures": "0",
    }
