"""The examples of transactions in the manual, with two databases and the letters of a test."""

import inspect
from pathlib import Path

import psycopg

from raycons.features.api.blocking import Cluster
from tests.docs.first_job import blocks
from tests.docs.pages import read
from tests.features.transactions.bank import Bank


def test_the_guide_and_the_example_are_one_program(
    cluster: Cluster, bank: Bank, tmp_path: Path
) -> None:
    orders, stock = (server.dsn for server in bank.servers)
    with psycopg.connect(orders) as left, psycopg.connect(stock) as right:
        left.execute("DROP TABLE IF EXISTS orders")
        left.execute("CREATE TABLE orders (id int PRIMARY KEY, item text)")
        right.execute("DROP TABLE IF EXISTS stock")
        right.execute("CREATE TABLE stock AS SELECT 'lamp' AS item, 10 AS n")
    example = read("examples/participant.py")
    usage = inspect.cleandoc("\n" + example.split("\n\n")[1])
    program = "\n".join([*blocks("docs/guides/transactions.md", "python"), example, usage])
    for there, here in {
        "host=db1 dbname=orders": orders,
        "host=db2 dbname=stock": stock,
        '"prod"': f'"{cluster.name}"',
        "/srv/letters": str(tmp_path),
    }.items():
        assert there in program
        program = program.replace(there, here)
    names = {"__name__": "program"}
    exec(compile(program, "transactions.md", "exec"), names)
    assert bank.ask(0, "SELECT id FROM orders ORDER BY id") == [(42,), (43,), (47,)]
    assert bank.ask(1, "SELECT n FROM stock") == [(8,)]
    assert (tmp_path / "47.txt").read_text() == "Thank you for your order."
    assert not bank.prepared()
