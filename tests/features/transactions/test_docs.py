"""The examples of transactions in the manual, with two databases and the letters of a test."""

import re
from pathlib import Path

import psycopg

from raycons.features.api.blocking import Cluster
from tests.docs.pages import read
from tests.features.transactions.bank import Bank

PAGES = ("docs/guides/transactions.md", "docs/reference/transactions.md")


def test_the_pages_are_one_program(cluster: Cluster, bank: Bank, tmp_path: Path) -> None:
    orders, stock = (server.dsn for server in bank.servers)
    with psycopg.connect(orders) as left, psycopg.connect(stock) as right:
        left.execute("DROP TABLE IF EXISTS orders")
        left.execute("CREATE TABLE orders (id int PRIMARY KEY, item text)")
        right.execute("DROP TABLE IF EXISTS stock")
        right.execute("CREATE TABLE stock AS SELECT 'lamp' AS item, 10 AS n")
    text = "\n".join(map(read, PAGES))
    program = "\n".join(re.findall(r"^```python\n(.*?)^```$", text, re.DOTALL | re.MULTILINE))
    for there, here in {
        "host=db1 dbname=orders": orders,
        "host=db2 dbname=stock": stock,
        "//app@db1/orders": f"//postgres@/postgres?host={bank.servers[0].folder}",
        '"prod"': f'"{cluster.name}"',
        "/srv/letters": str(tmp_path),
    }.items():
        assert there in program
        program = program.replace(there, here)
    names = {"__name__": "program"}
    exec(compile(program, "transactions.md", "exec"), names)
    found = bank.ask(0, "SELECT id FROM orders ORDER BY id")
    assert found == [(id,) for id in range(42, 48)]
    assert bank.ask(1, "SELECT n FROM stock") == [(5,)]
    assert (tmp_path / "47.txt").read_text() == "Thank you for your order."
    assert not bank.prepared()
