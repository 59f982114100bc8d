"""Masks each document before it is sent.

A name can hold a password, too, and links and buttons need the exact name. So such a name gets an
alias: its masked form and a digest. The dashboard accepts the alias in place of the name.
"""

import secrets
from hashlib import blake2b
from typing import Any

import msgspec

from raycons.dashboard.parameters import Query, url
from raycons.util.masking import masked

MAX_ALIASES = 10_000
_NAMES = frozenset({"name", "key", "queue", "batch", "subject", "next"})  # fields of documents


class Outgoing:
    """Remembers the aliases that it has sent last."""

    def __init__(self) -> None:
        self._names: dict[str, str] = {}  # by alias
        self._salt = secrets.token_bytes(16)  # or an alias would confirm a guessed password

    def document[D](self, document: D) -> D:
        """The same without secrets."""
        result: D = self._masked(document, "")
        return result

    def query(self, query: Query) -> Query:
        """The parameters of a URL, as a page may repeat them."""
        return Query({name: self._alias(value) for name, value in query.items()})

    def resolve(self, query: Query) -> Query:
        """The parameters of a request, with names in place of aliases."""
        return Query({name: self._names.get(value, value) for name, value in query.items()})

    def _masked(self, value: Any, field: str) -> Any:
        match value:
            case msgspec.Struct():
                fields = msgspec.structs.asdict(value).items()
                return type(value)(**{name: self._masked(each, name) for name, each in fields})
            case list():
                return [self._masked(each, field) for each in value]
            case str() if field == "url":
                view, _, parameters = value.partition("?")
                return url(view, **self.query(Query.parse(parameters)))
            case str():
                return self._alias(value) if field in _NAMES else masked(value)
        return value

    def _alias(self, name: str) -> str:
        if (text := masked(name)) == name:
            return name
        digest = blake2b(name.encode(errors="surrogatepass"), key=self._salt, digest_size=5)
        alias = f"{text} #{digest.hexdigest()}"
        self._names.pop(alias, None)
        self._names[alias] = name
        if len(self._names) > MAX_ALIASES:
            del self._names[next(iter(self._names))]
        return alias
