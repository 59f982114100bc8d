"""The argument `read_options`: what the user states about text files, under pandas' names."""

import codecs
import csv
from collections.abc import Mapping
from typing import Annotated, Any, Literal

import msgspec

from raycons.errors import BadArgument
from raycons.util.formatting import brief

_NAMES = "encoding", "sep", "delimiter", "quotechar", "quoting", "escapechar", "header", "names"


class ReadOptions(msgspec.Struct, frozen=True, omit_defaults=True):
    """The checked options. Row positions depend on them, so a job stores them in its plan."""

    encoding: str = "utf-8"
    sep: str | None = None
    quotechar: str | None = None
    quoting: Literal[0, 1, 2, 3] | None = None
    escapechar: str | None = None
    header: Annotated[int, msgspec.Meta(ge=0, lt=100)] | Literal["infer"] | None = "infer"
    names: tuple[str, ...] | None = None
    # The job began under 0.3.0. Its stored types and positions follow that version's rules.
    is_legacy: bool = False
    is_strict: bool = False  # ambiguous files are refused; False if the job began before 0.5.0

    @property
    def quote(self) -> str:
        """The character that encloses fields; "" if there is none."""
        return "" if self.quoting == csv.QUOTE_NONE else self.quotechar or '"'

    @property
    def trusts_quotes(self) -> bool:
        """Whether it is settled what quotes mean. In a TSV file, they may be plain text."""
        return self.is_legacy or self.quotechar is not None or self.quoting is not None

    def given(self) -> dict[str, Any]:
        values = msgspec.structs.asdict(self).items()
        return {name: it for name, it in values if name in _NAMES and it != getattr(DEFAULTS, name)}


DEFAULTS, LEGACY = ReadOptions(is_strict=True), ReadOptions(is_legacy=True)


def checked_options(given: object) -> ReadOptions:
    """Check the argument, and give equal options one spelling. Raises BadArgument.

    >>> checked_options({"delimiter": ";", "encoding": "Windows-1252"}).given()
    {'encoding': 'cp1252', 'sep': ';'}
    """
    try:
        return DEFAULTS if given is None else _checked(given)
    except (msgspec.ValidationError, ValueError, LookupError) as error:
        raise BadArgument(f"read_options is {brief(given)}: {error}") from None


def _checked(given: object) -> ReadOptions:
    if not isinstance(given, Mapping) or not {*given} <= {*_NAMES}:
        raise ValueError(f"expected a dict with any of the keys {', '.join(_NAMES)}")
    values = {name: it for name, it in given.items() if it is not None or name == "header"}
    if (
        "delimiter" in values
        and values.setdefault("sep", values["delimiter"]) != given["delimiter"]
    ):
        raise ValueError("pass either sep or delimiter, not both")
    options = msgspec.convert(values, ReadOptions)
    marks = [it for it in (options.sep, options.quotechar, options.escapechar) if it is not None]
    if any(len(it) != 1 or not it.isascii() or it in "\0\r\n" for it in marks):
        raise ValueError("sep, quotechar and escapechar must each be one ASCII character")
    if options.quote == options.sep or options.escapechar in (options.sep or ",", options.quote):
        raise ValueError("sep, quotechar and escapechar must differ")
    names = options.names
    if names is not None and not (names and all(names) and len({*names}) == len(names)):
        raise ValueError("names must be unique and non-empty")
    "a".encode(options.encoding)  # raises also for a codec that is not for text
    return msgspec.structs.replace(
        options,
        encoding=codecs.lookup(options.encoding).name.removesuffix("-sig"),
        header=None if names and options.header == "infer" else options.header,
        is_strict=True,
    )
