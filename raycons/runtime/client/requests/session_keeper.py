"""Registers the client's session at its first use, keeps it alive, and replaces it when it ends."""

import math
from random import Random

from raycons.runtime.client.requests.calls import Call, KeepAliveCall, OpenSessionCall
from raycons.runtime.client.requests.session import Session
from raycons.runtime.client.settings import ClientSettings
from raycons.runtime.state_machines.sessions.commands import SessionOpened


class SessionKeeper:
    """The current session, and at most one call in progress to open it and one to renew it."""

    def __init__(self, random: Random, settings: ClientSettings) -> None:
        self.session: Session | None = None
        self._opening: OpenSessionCall | None = None
        self._renewal: KeepAliveCall | None = None
        self._random = random
        self._settings = settings

    @property
    def is_opening(self) -> bool:
        return self.session is None and self._opening is not None

    def begin(self) -> OpenSessionCall | None:
        """The call that opens a session; None if it is in progress."""
        if self._opening is not None:
            return None
        nonce = self._random.getrandbits(128).to_bytes(16, "big")
        self._opening = OpenSessionCall(nonce, self._settings)
        return self._opening

    def opened(self, opened: SessionOpened, now: float) -> None:
        self._opening = None
        self.session = Session(opened, now)

    def renew(self) -> KeepAliveCall | None:
        """The call that keeps the session alive; None if one is in progress, or without a session.

        It also reports which commands were answered.
        """
        if self.session is None or self._renewal is not None:
            return None
        self._renewal = KeepAliveCall(self.session, self._settings)
        return self._renewal

    def renewed(self, renewal: KeepAliveCall, now: float) -> None:
        """The renewal is finished; the next one follows at its regular time."""
        renewal.session.refreshed(now)
        if renewal is self._renewal:
            self._renewal = None

    def failed(self, call: Call, now: float) -> None:
        """The group refused the call for good; a new call is possible."""
        if call is self._opening:
            self._opening = None
        if isinstance(call, KeepAliveCall):
            self.renewed(call, now)

    def ended(self, session: Session) -> KeepAliveCall | None:
        """The group no longer has `session`; returns its renewal in progress, if any."""
        session.ended = True
        if self.session is session:
            self.session = None
        renewal = self._renewal
        if renewal is None or renewal.session is not session:
            return None
        self._renewal = None
        return renewal

    def end(self) -> Session | None:
        """The client closes; returns the session to end, if there is one."""
        session, self.session = self.session, None
        self._opening = self._renewal = None
        return session

    @property
    def renewal_due(self) -> float:
        """When to renew the session; infinity without a session, or during a renewal."""
        if self.session is None or self._renewal is not None:
            return math.inf
        return self.session.keep_alive_due
