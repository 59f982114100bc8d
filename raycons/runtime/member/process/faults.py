"""Faults that tests inject into a member: on its network and on its disk."""

from raycons.charts.events import Kind
from raycons.errors import BadArgument
from raycons.runtime.member.process.local_store import LocalStore
from raycons.runtime.member.process.trace_subscription import TraceSubscription
from raycons.runtime.member.spec import MemberSpec
from raycons.runtime.transport.network_filter import NetworkFilter


class InjectedFaults:
    """The faults of one member. Injecting one raises BadArgument without fault_injection=True."""

    def __init__(self, spec: MemberSpec, local: LocalStore, trace: TraceSubscription) -> None:
        self._spec = spec
        self._local = local
        self._trace = trace
        self._gate = NetworkFilter()  # without effect, until the member serves
        self.is_isolated = self._isolates_clients = False
        self._lost_out = self._lost_in = 0.0

    def attach(self, gate: NetworkFilter) -> None:
        """Apply network faults to this filter, including those that were injected earlier."""
        self._gate = gate
        if self.is_isolated:
            gate.isolate(clients=self._isolates_clients)
        gate.drop_messages(outward=self._lost_out, inward=self._lost_in)

    def isolate(self, *, clients: bool) -> None:
        """Disconnect the member from its peers, and from clients if requested."""
        self._check_allowed()
        self.is_isolated = True
        self._isolates_clients = self._isolates_clients or clients
        self._trace.note(Kind.CUT, "cut off")
        self._gate.isolate(clients=clients)

    def heal(self) -> None:
        """End the isolation, and the loss of messages."""
        self._check_allowed()
        self.is_isolated = self._isolates_clients = False
        self._lost_out = self._lost_in = 0.0
        self._trace.note(Kind.HEALED, "can talk to all")
        self._gate.heal()

    def drop_messages(self, *, outward: float, inward: float) -> None:
        """Drop these shares of the messages that the member sends and receives."""
        self._check_allowed()
        for name, share in (("outward", outward), ("inward", inward)):
            if not 0 <= share <= 1:
                raise BadArgument(f"{name}={share!r}: expected a fraction from 0 to 1")
        self._lost_out, self._lost_in = outward, inward
        self._gate.drop_messages(outward=outward, inward=inward)

    def slow_disk(self, delay_s: float) -> None:
        self._check_allowed()
        if self._local.faulty is not None:
            self._local.faulty.slow_down(delay_s)

    def break_disk(self) -> None:
        """Let the next sync fail."""
        self._check_allowed()
        if self._local.faulty is not None:
            self._local.faulty.fail_syncs()

    def _check_allowed(self) -> None:
        if not self._spec.fault_injection:
            raise BadArgument(
                f"cluster {self._spec.cluster!r} was started without fault_injection=True"
            )
