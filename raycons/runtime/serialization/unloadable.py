"""Stands in for a stored field that cannot be loaded, so that `__upgrade__` can replace it."""

from typing import Any, NoReturn

from raycons.errors import BadArgument


class UnloadableField:
    """Any use of it raises an error that names the field."""

    def __init__(self, what: str, cause: Exception) -> None:
        error = BadArgument(
            f"{what} is stored, but cannot be loaded ({type(cause).__name__}: {cause}): provide "
            "the classes that it needs, or increase the version, and delete or replace the field "
            "in __upgrade__"
        )
        error.__cause__ = cause
        self._error = error

    def refuse(self, *_: Any) -> NoReturn:
        """Raise the error; call it as `UnloadableField.refuse(field)`."""
        raise object.__getattribute__(self, "_error")

    __getattribute__ = __bool__ = __iter__ = __len__ = __getitem__ = __eq__ = __str__ = refuse
    __hash__ = refuse
