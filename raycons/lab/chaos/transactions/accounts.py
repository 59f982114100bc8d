"""The tables of a run, and the proofs that transfers kept them in order."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import psycopg

from raycons.lab.chaos.proofs import Proof
from raycons.lab.chaos.transactions.bank_client import ACCOUNTS, KV_WRITE_SUFFIX, TransferOutcome

MAX_EXAMPLES = 3  # examples in a proof that fails

LOCKS = """
    SELECT 'prepared ' || gid FROM pg_prepared_xacts
    UNION SELECT mode || ' on ' || relation::regclass FROM pg_locks
    WHERE relation IN ('accounts'::regclass, 'transfers'::regclass)
"""


class DatabaseContents(NamedTuple):
    """What one database holds. All accounts begin with 0."""

    balances: Mapping[int, int]  # by account
    transfers: Mapping[str, tuple[int, int]]  # by id: the account, and its change


def create(database: str) -> None:
    """Create the tables in the database of this connection string."""
    with psycopg.connect(database) as connection:
        connection.execute("CREATE TABLE accounts (id int PRIMARY KEY, n bigint)")
        connection.execute("CREATE TABLE transfers (id text PRIMARY KEY, account int, change int)")
        connection.execute(
            "INSERT INTO accounts SELECT id, 0 FROM generate_series(0, %s) AS id", (ACCOUNTS - 1,)
        )


def read(database: str) -> DatabaseContents:
    """What is committed in a database."""
    with psycopg.connect(database) as connection:
        balances = connection.execute("SELECT id, n FROM accounts").fetchall()
        rows = connection.execute("SELECT id, account, change FROM transfers").fetchall()
    return DatabaseContents(dict(balances), {id: (account, change) for id, account, change in rows})


def locks(database: str) -> list[str]:
    """The prepared transactions of a database, and all locks on the tables."""
    with psycopg.connect(database) as connection:
        return [what for (what,) in connection.execute(LOCKS)]


def proofs(
    left: DatabaseContents,
    right: DatabaseContents,
    facts: Collection[str],
    replies: Mapping[str, TransferOutcome],
) -> list[Proof]:
    """Compare both databases, the `facts` in the cluster, and what the programs were told."""
    anywhere = {*left.transfers, *right.transfers, *facts}
    everywhere = {
        id
        for id in left.transfers.keys() & right.transfers.keys()
        if id in facts or not id.endswith(KV_WRITE_SUFFIX)
    }
    said = {kind: {id for id in replies if replies[id] is kind} for kind in TransferOutcome}
    return [
        proof(
            "no money appeared or vanished",
            [f"account {each}" for each in _unbalanced_accounts(left, right)],
            f"{len(left.balances)} accounts in each database",
        ),
        proof(
            "each transfer is everywhere or nowhere",
            sorted(anywhere - everywhere),
            f"{len(everywhere):,} in both databases, {len(facts):,} of them also in the cluster",
        ),
        proof(
            "each acknowledged transfer is committed",
            sorted(said[TransferOutcome.COMMITTED] - everywhere),
            f"{len(said[TransferOutcome.COMMITTED]):,} transfers",
        ),
        proof(
            "nothing of a failed transfer is committed",
            sorted(said[TransferOutcome.UNDONE] & anywhere),
            f"{len(said[TransferOutcome.UNDONE]):,} transfers",
        ),
        proof(
            "programs got only the documented errors",
            sorted(said[TransferOutcome.UNEXPECTED]),
            f"{len(said[TransferOutcome.UNKNOWN]):,} outcomes were unknown",
        ),
    ]


def proof(claim: str, against: Sequence[str], otherwise: str) -> Proof:
    """A claim that holds unless there are examples against it."""
    if not against:
        return Proof(claim, True, otherwise)
    return Proof(claim, False, f"{len(against):,} against it: {', '.join(against[:MAX_EXAMPLES])}")


def _unbalanced_accounts(left: DatabaseContents, right: DatabaseContents) -> list[int]:
    """The accounts whose sum over both databases is not 0, or that differ from their transfers."""
    wrong = {at for at in left.balances if left.balances[at] + right.balances[at]}
    for book in (left, right):
        expected: Counter[int] = Counter()
        for account, change in book.transfers.values():
            expected[account] += change
        wrong |= {at for at, balance in book.balances.items() if balance != expected[at]}
    return sorted(wrong)
