"""Counts each order once, whatever dies: a queue, two durable actors, and a step that runs once.

    python examples/orders.py 1000

Kill this program, its workers, its actors or the cluster's leader at any moment, and run it again:
it continues where it was. `examples/killer.py` does this repeatedly.
"""

import sys

import ray

import raycons


@raycons.durable(num_cpus=0)
class Stock:
    """How many pieces of each product were sold."""

    def __init__(self) -> None:
        self.sold: raycons.Map[str, int] = raycons.Map()

    def sell(self, product: str, pieces: int) -> int:
        self.sold[product] = self.sold.get(product, 0) + pieces
        return self.sold[product]

    def total(self) -> int:
        return sum(self.sold.values())


@raycons.durable(num_cpus=0)
class Till:
    """The number of paid orders, and their sum."""

    def __init__(self) -> None:
        self.orders = 0
        self.cents = 0

    def pay(self, cents: int) -> int:
        self.orders += 1
        self.cents += cents
        return self.orders

    def total(self) -> tuple[int, int]:
        return self.orders, self.cents


@ray.remote(num_cpus=0, max_retries=-1)
def work(stock: raycons.DurableActor, till: raycons.DurableActor) -> None:
    """Take orders until there is none."""
    with raycons.connect("shop") as cluster:
        queue = cluster.queue("orders", attempts=0)
        while True:
            try:
                item = queue.take(timeout=1)
            except raycons.errors.QueueEmpty:
                return
            with item:  # back in the queue if this process dies here
                order = item.value
                key = f"order {order['number']}"  # a second attempt changes nothing
                ray.get(stock.sell.options(key=key).remote(order["product"], order["pieces"]))
                ray.get(till.pay.options(key=key).remote(100 * order["pieces"]))


def receive(orders: int) -> int:
    """Fill the queue; runs once, also if this program is started again."""
    queue = raycons.connect("shop").queue("orders")
    queue.put_all(
        {"number": number, "product": f"p{number % 7}", "pieces": 1 + number % 3}
        for number in range(orders)
    )
    return sum(1 + number % 3 for number in range(orders))


def main(orders: int) -> None:
    """Process this many orders, and check that each counted once."""
    with raycons.start("shop") as cluster:
        pieces = cluster.once("receive", receive, orders)
        stock = Stock.options(name="stock", cluster="shop").remote()
        till = Till.options(name="till", cluster="shop").remote()
        queue = cluster.queue("orders")
        while sum(queue.length()[1:]):
            ray.get([work.remote(stock, till) for _ in range(4)])
        assert ray.get(stock.total.remote()) == pieces
        assert ray.get(till.total.remote()) == (orders, 100 * pieces)
        print(f"{orders} orders with {pieces} pieces, each counted once")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 1000)
