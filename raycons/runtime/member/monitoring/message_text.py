"""Describes messages in a few words, for charts."""

import re
from collections.abc import Callable, Sequence
from typing import Any

from raycons.consensus import messages as shared
from raycons.consensus.contract import Entry, Term
from raycons.consensus.paxos.caspaxos import messages as caspaxos
from raycons.consensus.paxos.multipaxos import messages as multipaxos
from raycons.consensus.paxos.multipaxos.ballots import ballot_text, round_of
from raycons.consensus.raft import messages as raft
from raycons.runtime.member import protocol

HEARTBEAT = "heartbeat"  # the first word for the most frequent messages
ELECTION_MESSAGES = frozenset(
    (raft.PreVote, raft.PreVoteReply, raft.RequestVote, raft.VoteReply, shared.TimeoutNow,
     multipaxos.Ask, multipaxos.AskReply, multipaxos.Prepare, multipaxos.Promise)
)  # fmt: skip


def describe_message(message: Any) -> str:
    """A short description of a message.

    >>> describe_message(raft.PreVoteReply(2, 3, True))
    'would vote in term 3'
    >>> describe_message(multipaxos.Ask(multipaxos.PROBE))
    'do you hear me?'
    """
    word = _WORDS.get(type(message))
    if word is not None:
        return word(message)
    return re.sub(r"(?<=[a-z])(?=[A-Z])", " ", type(message).__name__).lower()


def format_term(term: Term) -> str:
    """A readable term; a ballot consists of its round and its proposer.

    >>> format_term(7), format_term((2 << 32) + 3)
    ('7', '2.3')
    """
    return ballot_text(term) if round_of(term) else str(term)


def _span(first: int, last: int) -> str:
    return str(first) if first == last else f"{first}-{last}"


def _entries(entries: Sequence[Entry]) -> str:
    return _span(entries[0].index, entries[-1].index) if entries else "nothing"


def _slots(slots: Sequence[tuple[int, int]]) -> str:
    return ", ".join(_span(*slot) for slot in slots)


def _append(message: raft.Append) -> str:
    if message.entries:
        return f"append {_entries(message.entries)}"
    return f"do you have {message.previous[0]}?"


def _ask(message: multipaxos.Ask) -> str:
    if message.ballot == multipaxos.PROBE:
        return "I can take over" if message.volunteers else "do you hear me?"
    return f"would you promise {format_term(message.ballot)}?"


def _bundle(message: caspaxos.Bundle) -> str:
    first = describe_message(message.messages[0]) if message.messages else "nothing"
    more = len(message.messages) - 1
    return f"{first}, and {more} more" if more > 0 else first


_WORDS: dict[type, Callable[[Any], str]] = {
    raft.PreVote: lambda m: f"would you vote in term {m.campaign_term}?",
    raft.PreVoteReply: lambda m: (
        f"would{'' if m.granted else ' not'} vote in term {m.campaign_term}"
    ),
    raft.RequestVote: lambda m: f"vote for me in term {m.term}",
    raft.VoteReply: lambda m: f"{'vote' if m.granted else 'no vote'} in term {m.term}",
    raft.Append: _append,
    raft.Appended: lambda m: f"have up to {m.matched}",
    raft.AppendRejected: lambda m: f"do not have {m.previous}",
    raft.Heartbeat: lambda m: f"{HEARTBEAT} {m.round}",
    raft.HeartbeatReply: lambda m: f"{HEARTBEAT} {m.round} heard",
    multipaxos.Ask: _ask,
    multipaxos.AskReply: lambda m: (
        "I hear you"
        if m.ballot == multipaxos.PROBE
        else f"would{'' if m.granted else ' not'} promise"
    ),
    multipaxos.Prepare: lambda m: f"prepare {format_term(m.ballot)}",
    multipaxos.Promise: lambda m: f"promise {format_term(m.ballot)}",
    multipaxos.Refused: lambda m: f"refused, promised {format_term(m.promised)}",
    multipaxos.Accept: lambda m: f"accept {_entries(m.entries)}",
    multipaxos.Accepted: lambda m: f"accepted {_slots(m.slots)}",
    multipaxos.Heartbeat: lambda m: f"{HEARTBEAT} {m.round}",
    multipaxos.HeartbeatReply: lambda m: f"{HEARTBEAT} {m.round} heard",
    multipaxos.CatchUp: lambda m: f"what is chosen from {m.first} on?",
    multipaxos.Chosen: lambda m: f"chosen {_entries(m.entries)}",
    multipaxos.Relay: lambda m: f"get {_entries(m.entries)} accepted",
    multipaxos.Settled: lambda m: f"settled {_slots(m.slots)}",
    shared.TimeoutNow: lambda m: "campaign now",
    shared.SnapshotChunk: lambda m: f"snapshot, piece {m.sequence}",
    shared.SnapshotReply: lambda m: f"snapshot, have up to {m.next - 1}",
    shared.ReadIndex: lambda m: f"read {m.context}: up to where?",
    shared.ReadIndexReply: lambda m: f"read {m.context}: up to {m.index}",
    caspaxos.Prepare: lambda m: f"prepare {_key(m.key)}",
    caspaxos.Promise: lambda m: f"promise {_key(m.key)}",
    caspaxos.Accept: lambda m: f"accept {_key(m.key)}",
    caspaxos.Accepted: lambda m: f"accepted {_key(m.key)}",
    caspaxos.Query: lambda m: f"what is {_key(m.key)}?",
    caspaxos.Told: lambda m: f"this is {_key(m.key)}",
    caspaxos.Bundle: _bundle,
    protocol.Submit: lambda _: "write request",
    protocol.Read: lambda _: "read request",
    protocol.Answer: lambda _: "reply",
    protocol.Refused: lambda _: "refusal",
}


def _key(key: bytes) -> str:
    return key.decode(errors="replace")[:20] or "the configuration"
