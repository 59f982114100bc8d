"""The service Auth, for the users that a gateway was started with. Each of them may do everything.

A token is the user's name, signed with the cluster's secret and the user's password. So every
gateway accepts it, also after a restart, until the password changes.
"""

import asyncio
import hmac
from functools import partial
from pathlib import Path

from raycons.errors import BadArgument
from raycons.features.etcd import statuses
from raycons.features.etcd.identity import GatewayIdentity
from raycons.features.etcd.schema import Message, message_class
from raycons.features.etcd.server.contract import Call, StatusError

_WRONG_S = 0.1  # that a connection waits after each wrong password

_Token = message_class("AuthenticateResponse")
_Status = message_class("AuthStatusResponse")
_Roles = message_class("AuthUserGetResponse")
_Names = message_class("AuthUserListResponse")


def read_users(path: str) -> dict[str, str]:
    """The passwords in a file with one `name:password` a line; raises BadArgument.

    Spaces around a name or a password are no part of it.
    """
    try:
        lines = Path(path).expanduser().read_text(encoding="utf-8-sig").split("\n")
    except (OSError, UnicodeError) as error:
        raise BadArgument(f"cannot read the users in {path}: {error}") from None
    users: dict[str, str] = {}
    for number, line in enumerate(lines, 1):
        if line.strip() and not line.lstrip().startswith("#"):
            name, _, password = map(str.strip, line.partition(":"))
            if not name or not password or name in users:
                raise BadArgument(f"{path}, line {number}: expected a new name, `:` and a password")
            users[name] = password
    if not users:
        raise BadArgument(f"{path} has no users: write one `name:password` per line")
    return users


class _LoginAttempts:
    """The attempts of one connection."""

    def __init__(self) -> None:
        self.turn = asyncio.Lock()
        self.was_wrong = False


class AuthService:
    """Admits calls; all of them if there are no `passwords`."""

    def __init__(self, passwords: dict[str, str], secret: bytes, identity: GatewayIdentity) -> None:
        self.enabled = bool(passwords)
        self._secret = secret
        self._response = partial(identity.response, 0)
        self._tokens = {name: self._token(name, password) for name, password in passwords.items()}

    def _token(self, name: str, password: str) -> str:
        signed = hmac.new(self._secret, f"etcd:{name}:{password}".encode(), "sha256")
        return f"{name.encode().hex()}.{signed.hexdigest()}"

    def admit(self, call: Call) -> None:
        """Raise StatusError unless the call has the token of a user, or such a certificate."""
        token = call.metadata.get("token") or call.metadata.get("authorization")
        if token is None:
            if call.peer.certified_as not in self._tokens:
                raise StatusError(statuses.USER_EMPTY)
        elif token != call.peer.notes.get(AuthService):
            name = token.removeprefix("Bearer ").partition(".")[0]
            try:
                expected = self._tokens[bytes.fromhex(name).decode()]
            except ValueError, KeyError:
                raise StatusError(statuses.INVALID_TOKEN) from None
            if not _constant_time_equal(token.removeprefix("Bearer "), expected):
                raise StatusError(statuses.INVALID_TOKEN)
            call.peer.notes[AuthService] = token

    async def authenticate(self, call: Call, request: Message) -> bytes:
        if not self.enabled:
            raise StatusError(statuses.AUTH_NOT_ENABLED)
        token = self._token(request.name, request.password)
        guesses = call.peer.notes.setdefault(_LoginAttempts, _LoginAttempts())
        async with guesses.turn:
            if guesses.was_wrong:
                await asyncio.sleep(_WRONG_S)
            guesses.was_wrong = not _constant_time_equal(token, self._tokens.get(request.name, ""))
            if guesses.was_wrong:
                raise StatusError(statuses.AUTH_FAILED)
        return self._response(_Token(token=token))

    async def status(self, call: Call, request: Message) -> bytes:
        return self._response(_Status(enabled=self.enabled, authRevision=1))

    async def get(self, call: Call, request: Message) -> bytes:
        if request.name not in self._tokens:
            raise StatusError(statuses.USER_NOT_FOUND)
        return self._response(_Roles(roles=["root"]))

    async def list(self, call: Call, request: Message) -> bytes:
        return self._response(_Names(users=sorted(self._tokens)))


def _constant_time_equal(given: str, expected: str) -> bool:
    return hmac.compare_digest(given.encode(errors="replace"), expected.encode())
