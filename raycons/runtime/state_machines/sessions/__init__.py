"""Client sessions: each command takes effect exactly once, even if the client retries.

table      stores the answer to each command, and returns it to a retry
commands   the commands and answers
records    the stored form of a session
"""

from raycons.runtime.state_machines.sessions.commands import (
    AlreadyAcknowledged,
    CloseSession,
    Execute,
    Executed,
    ExpireSessions,
    InternalCommand,
    InvalidCommand,
    KeepAlive,
    OpenSession,
    SessionAnswer,
    SessionCommand,
    SessionOk,
    SessionOpened,
    SessionTableFull,
    UnknownSession,
)
from raycons.runtime.state_machines.sessions.records import SessionSettings
from raycons.runtime.state_machines.sessions.table import SessionTable

__all__ = [
    "AlreadyAcknowledged",
    "CloseSession",
    "Execute",
    "Executed",
    "ExpireSessions",
    "InternalCommand",
    "InvalidCommand",
    "KeepAlive",
    "OpenSession",
    "SessionAnswer",
    "SessionCommand",
    "SessionOk",
    "SessionOpened",
    "SessionSettings",
    "SessionTable",
    "SessionTableFull",
    "UnknownSession",
]
