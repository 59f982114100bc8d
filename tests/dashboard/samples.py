"""A full and an empty document for each view, so that pages are tested without a cluster."""

import math
from typing import Any

import msgspec

from raycons.dashboard import attention
from raycons.dashboard import documents as doc

MARKUP = """<img src=x onerror="document.title='run'">'"&amp;</pre></table><script>"""


def series(level: float) -> doc.Series:
    return [
        (at, level * (1 + 0.2 * math.sin(at / 7) + 0.1 * math.sin(at))) for at in range(-120, 1)
    ]


def page(data: Any, state: doc.State = "serving", **fields: Any) -> doc.Page[Any]:
    return doc.Page(cluster=doc.Health(name="prod", state=state), data=data, **fields)


def full(text: str = "") -> dict[str, Any]:
    """By view. `text` is added to everything that a user's program can choose."""
    process = {"host": f"gpu-node-2{text}", "pid": 41872}
    retries = {
        "retries": 412,
        "retry_errors": [
            doc.RetryError(error=f"RetryAfter: in 2 s{text}", count=400),
            doc.RetryError(error="ConnectionError: the server closed the connection", count=12),
        ],
    }
    embed = doc.BatchRow(
        name=f"embed{text}", state="running", total=1_000_000, done=612_480, failed=37,
        per_second=1840.2, left_s=211.0, straggler=f"unit 20 has run for 1:02{text}", **retries,
    )  # fmt: skip
    batches = [
        embed,
        doc.BatchRow(name="parse", state="finished", total=5000, done=5000),
        doc.BatchRow(
            name="sweep", state="blocked", total=12, done=3, blocked_reason=f"no GPU{text}"
        ),
    ]
    mail = doc.QueueRow(name=f"mail{text}", free=1200, taken=1, failed=3, oldest_s=42.0, **retries)
    idle = doc.QueueRow(name="thumbnails", free=500_000, oldest_s=4000.0, idle_s=310.0)
    item = doc.Item(
        queue=mail.name, id=48_136_192, state="failed", attempts=5, key=f"order 7{text}",
        value=f"{{'to': 'ada@example,org', 'subject': 'Your order'}}{text}",
        error=f"ValueError: 'ada@example,org' is no address{text}",
    )  # fmt: skip
    free = doc.Item(queue=mail.name, id=48_140_288, state="free", attempts=0, value="x" * 200)
    traceback = f'Traceback (most recent call last):\n  File "embed.py", line 12{text}\nValueError'
    failed = [
        doc.FailedInput(number=n, input=f"'{n}.pdf'{text}", error=f"{error}{text}")
        for n, error in enumerate(["OSError: closed", *(f"ValueError: page {n}" for n in range(5))])
    ]
    failures = [
        doc.FailureGroup(id=id, error=units[0].error, traceback=traceback, count=count, units=units)
        for id, count, units in (("0badc0de", 36, failed[1:]), ("deadbeef", 1, failed[:1]))
    ]
    unit = doc.UnitDetails(
        batch=embed.name, number=7, key=f"7.pdf{text}", state="failed", input=f"'7.pdf'{text}",
        error=failed[1].error, traceback=traceback, attempts=3, age_s=95.0,
        code_version="1f3a9c07", **process,
    )  # fmt: skip
    result = msgspec.structs.replace(
        unit, state="done", result=f"{{'pages': 12}}{text}", error="", traceback=""
    )
    members = [
        doc.Member(
            id=id, state="serving", role=role, term=7, commit=1_204_332, log_entries=52_110,
            store_bytes=310 << 20, sync_s=0.00042, hostname=f"node-{id}{text}", pid=4000 + id,
        )
        for id, role in ((1, "follower"), (2, "leader"))
    ]  # fmt: skip
    members.append(doc.Member(id=3, state="unreachable", reason=f"its host is silent{text}"))
    counts = doc.Counts(queues=2, free=501_200, taken=1, failed=3)
    key = doc.Key(
        key=f"jobs/42{text}", version=3, create_revision=1040, mod_revision=99_310, ttl_s=48.0,
        value=f"running{text}", size_bytes=7,
    )  # fmt: skip
    problems = [
        *attention.of_members(members, [f"replica 3 is replaced in 40 s{text}"]),
        *attention.of_batches(batches),
        *attention.of_failed_queues([mail]),
        *attention.of_idle_queues([idle]),
        *attention.of_retrying_queues([mail]),
    ]
    return {
        "overview": doc.Overview(
            problems=attention.errors_first(problems), members=3, serving=2, leader=2,
            running=[embed], batches=3, items=counts, units_per_second=series(1800),
            items_per_second=series(12), writes_per_second=series(4200), failed_units=37,
            failures_per_second=series(90),
            state_machine=doc.ReplicatedClass(name=f"Bank{text}", version=2, stopped=False),
        ),
        "batches": doc.Batches(batches=batches, next=f"z{text}"),
        "batch": doc.Batch(
            progress=embed, units_per_second=series(1800), failures=failures,
            failures_per_second=series(90), latest=[result], has_keys=True,
            running=[
                doc.Unit(
                    number=n, input=f"'{n}.pdf'{text}", attempt=1, age_s=age_s,
                    is_straggler=age_s > 60, **process,
                )
                for n, age_s in ((20, 62.0), (612_520, 0.8))
            ],
            durations=[(0.1 * 2**n, 40_000 // (1 + (n - 2) ** 2)) for n in range(8)], median_s=0.4,
        ),
        "failures": doc.Failures(progress=embed, group=failures[0], units=failed[1:], next=5),
        "unit": unit,
        "queues": doc.Queues(
            queues=[mail, idle], next=f"z{text}", total=counts, free=series(500_000),
            failed=series(3), items_per_second=series(12),
        ),
        "queue": doc.Queue(
            lengths=mail, free=series(1200), failed_items=[item], items=[free], next=free.id,
            failures=[msgspec.structs.replace(each, units=[]) for each in failures],
            workers=[
                doc.Worker(item=id, seconds=2.4, program=f"mailer.py{text}", **process)
                for id in (48_140_200, None)
            ],
        ),
        "item": item,
        "schedules": doc.Schedules(schedules=[
            doc.Schedule(
                queue=mail.name, name=f"nightly{text}", when="0 3 * * *", zone="Europe/Berlin",
                next="2027-01-05T03:00:00+01:00", next_in_s=30_000.0,
            )
        ]),
        "limits": doc.Limits(
            limits=[doc.Limit(name=f"api{text}", limit=600, per_s=60.0, used=480, waiting=12)]
        ),
        "locks": doc.Locks(more=True, claims=[
            doc.Claim(
                kind="lock", name=f"reindex{text}", token=token, seconds=75.0,
                program=f"index.py{text}", **process,
            )
            for token in (99_120, 0)
        ]),
        "actors": doc.Actors(actors=[
            doc.Actor(name=f"budget{text}", kind=f"Budget{text}", running=True, starts=2, **process)
        ]),
        "transactions": doc.Transactions(transactions=[
            doc.Transaction(
                id="0194a7c2-17", age_s=95.0, decision="commit", waits_for=[f"db:5432/shop{text}"]
            )
        ]),
        "keys": doc.Keys(keys=[key], next=f"z{text}", revision=99_400),
        "key": key,
        "consensus": doc.Consensus(
            protocol="raft", leader=2, term=7, tolerates=0, fault_injection=True, members=members,
            notes=[f"replica 3 is replaced in 40 s{text}"], writes_per_second=series(4200),
            elections=[
                doc.Election(term=7, leader=2, ago_s=20, reason="leader silent", leaderless_s=0.4),
                doc.Election(term=1, leader=3, ago_s=9000, reason="", leaderless_s=None),
            ],
        ),
    }  # fmt: skip


def empty() -> dict[str, Any]:
    """The views that can be empty."""
    return {
        "overview": doc.Overview(
            problems=[], members=3, serving=3, leader=1, running=[], batches=0, items=doc.Counts(),
            units_per_second=[], items_per_second=[], writes_per_second=[(-1, 0), (0, 0)],
        ),
        "batches": doc.Batches(batches=[]),
        "queues": doc.Queues(
            queues=[], total=doc.Counts(), free=[], failed=[], items_per_second=[]
        ),
        "queue": doc.Queue(
            lengths=doc.QueueRow(name="mail"), free=[], workers=[], failed_items=[], items=[]
        ),
        "schedules": doc.Schedules(schedules=[]),
        "limits": doc.Limits(limits=[]),
        "locks": doc.Locks(claims=[]),
        "actors": doc.Actors(actors=[]),
        "transactions": doc.Transactions(transactions=[]),
        "keys": doc.Keys(keys=[], revision=0),
    }  # fmt: skip
