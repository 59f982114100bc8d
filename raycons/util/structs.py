"""Copies the attributes of a status into the record that shows it."""

from msgspec import Struct


def struct_from[S: Struct](kind: type[S], source: object, /, **given: object) -> S:
    """A struct with the `given` fields. The others are attributes of `source`."""
    copied = {name: getattr(source, name) for name in kind.__struct_fields__ if name not in given}
    return kind(**copied, **given)
