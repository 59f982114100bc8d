"""Replicates a class on three members, and kills the leader while tasks are calling it."""

import ray

import raycons


class Bank:
    """Each member holds a copy, and runs the same calls in the same order."""

    def __init__(self, **balances):
        self.balances = balances

    def transfer(self, source, target, amount):
        if target not in self.balances:
            raise KeyError(target)
        if not 0 < amount <= self.balances[source]:
            raise ValueError(f"{source} cannot pay {amount}")
        self.balances[source] -= amount
        self.balances[target] += amount

    @raycons.query
    def statement(self):
        return self.balances


@ray.remote(num_cpus=0)
def pay(bank, target):
    """Needs no retries, because each call takes effect exactly once."""
    for _ in range(400):
        bank.transfer("ann", target, 1)


accounts = Bank(ann=1000, bob=0, eve=0)
cluster = raycons.start("bank-example", state_machine=accounts, fault_injection=True)
bank = cluster.state_machine()

payers = [pay.remote(bank, target) for target in ("bob", "eve")]
while bank.statement()["ann"] == 1000:
    ray.wait(payers, timeout=0.01)
cluster.kill_member(cluster.status().leader)
ray.get(payers)

try:
    bank.transfer("ann", "bob", 500)
except ValueError as error:
    print("refused:", error)
print(bank.statement())
raycons.stop("bank-example", destroy=True)
