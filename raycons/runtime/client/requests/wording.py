"""Clearer wording for the state machine's failures.

The replicas store the message of a failure, so a released one can never change (see `Failed`). The
client rewords it instead. Each pattern is anchored at the end, so it cannot match within a key.
"""

import re

_ENDINGS = {
    r"holds no number of at most (\d+) digits, or would not; nothing was added": (
        r"is not an integer, or the sum would exceed \1 digits; nothing was added"
    ),
    r"would pass the (\d+) that are allowed; nothing was added: go on under another key, or put a "
    r"shorter value first": (
        r"would exceed the limit of \1; nothing was appended: use another key, or shorten the value"
    ),
    r"and its answer has room for (\d+); nothing was done: read fewer keys in it, and the others "
    r"by themselves": (
        r"but the limit is \1; nothing was done: read some of the keys outside the transaction"
    ),
    r", as long as anybody holds it or waits for it": (
        r"; the capacity can't change while there are holders or waiters"
    ),
}


def reworded(message: str) -> str:
    """Return the text that users see for a failure's stored message."""
    for stored, shown in _ENDINGS.items():
        message = re.sub(stored + "$", shown, message)
    return message
