"""What users pass as connections."""

from types import SimpleNamespace

from raycons.features.transactions.adapters import driver_connection


def test_the_connection_inside_one_of_sqlalchemy_for_asyncio() -> None:
    """SQLAlchemy's own needs greenlet, so this has only its attributes."""
    inside = object()
    blocking = SimpleNamespace(connection=SimpleNamespace(driver_connection=inside))
    assert driver_connection(SimpleNamespace(sync_connection=blocking)) is inside
