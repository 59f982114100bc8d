"""Transactions over databases, with the shipped coordinator and recovery in virtual time.

tasks          coroutines that run in virtual time
calls          requests that are lost, late or repeated
databases      participants, with prepared transactions of other programs among their own
records        what the cluster holds about transactions
coordinators   processes that run transactions
resolvers      processes that finish what coordinators have left
faults         what fails, and when
run            one seed, and what must hold at its end
"""
