"""The names that a database may have in a transaction."""

import pytest

from raycons.consensus.commitment.names import MAX_PARTICIPANT, check_participant
from raycons.errors import BadArgument


@pytest.mark.parametrize(
    ("valid", "invalid"),
    [("db1", "1db"), ("a_b", "a:b"), ("a" * MAX_PARTICIPANT, "a" * (MAX_PARTICIPANT + 1))],
)
def test_a_database_name_is_a_short_identifier(valid: str, invalid: str) -> None:
    check_participant(valid)
    with pytest.raises(BadArgument, match="not a valid database name"):
        check_participant(invalid)
