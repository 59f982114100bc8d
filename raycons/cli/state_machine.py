"""`raycons skip-call`."""

import click

from raycons.arguments import check_seconds
from raycons.cli.output import Format, emit, format_option
from raycons.cli.session import connected, running_option, timeout_option


@click.command("skip-call")
@click.argument("call", type=int)
@running_option
@timeout_option(60.0)
@format_option
def skip_call(call: int, name: str | None, timeout: float, form: Format) -> None:
    """Drop a call that kills or hangs every member.

    In a cluster that replicates a class, a member stops before a call that has killed it twice, has
    run for 20 seconds, or has raised ImportError or MemoryError. `raycons status` then shows the
    number to pass as CALL.

    The call has no effect, and all other calls take effect in their order. This command refuses
    unless every replica has stopped at the call, and none has ever finished it.
    """
    from raycons.features.api.handle import connect_cluster
    from raycons.features.state_machine import skipping
    from raycons.runtime.client.background import background

    async def skip(name: str) -> str:
        async with await connect_cluster(name) as cluster:
            return await skipping.skip_call(cluster.cluster_spec, cluster.status, call, timeout)

    check_seconds("timeout", timeout)
    with connected(name) as cluster:
        method = background().run(skip(cluster.name))
    emit({"call": call, "method": method}, form, f"call {call} of {method} was dropped")
