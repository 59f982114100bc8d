"""Reads the parameters of a URL, and writes the URLs of links."""

from urllib.parse import parse_qsl, quote, urlencode

from raycons.errors import BadArgument
from raycons.util.formatting import brief


class Missing(LookupError):
    """The batch, item, key or actor that a URL names does not exist."""


class Query(dict[str, str]):
    """Parameters by name. Bytes that are not UTF-8 become surrogates, as in raycons's names."""

    @classmethod
    def parse(cls, raw: str) -> Query:
        """The parameters in the part of a URL after its "?"."""
        return cls(parse_qsl(raw, keep_blank_values=True, errors="surrogateescape"))

    def filled(self) -> Query:
        """Without the empty ones, which a form sends. To an action, an empty id is not "all"."""
        return Query({name: value for name, value in self.items() if value})

    def text(self, name: str) -> str:
        """A parameter that is required; raises BadArgument."""
        if name not in self:
            raise BadArgument(f"the URL is missing the parameter {name!r}")
        return self[name]

    def number(self, name: str, default: int | None = None) -> int:
        """A whole number, which is required unless it has a default; raises BadArgument."""
        if default is not None and name not in self:
            return default
        text = self.text(name)
        if not (text.isascii() and text.isdecimal() and len(text) < 20):
            raise BadArgument(
                f"the parameter {name!r} is {brief(text)}; expected a non-negative integer"
            )
        return int(text)


def url(view: str, /, **parameters: object) -> str:
    """A relative URL, which therefore works behind any prefix. Empty parameters are left out.

    >>> url("batch", name="a/b & c", start=None), url("")
    ('batch?name=a%2Fb%20%26%20c', './')
    """
    given = {name: str(value) for name, value in parameters.items() if value not in (None, "")}
    query = urlencode(given, errors="surrogateescape", quote_via=quote)
    return f"{view or './'}?{query}" if query else view or "./"
