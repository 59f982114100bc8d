"""Work queues. A claim (`kv.claims`) holds each item that a program works on.

messages          the operations, questions and results of formats 4 and 5
items             the stored form of items
table             all queues, and what happens to their items
ready_items       which free item is next
timers            the times at which items become free or expire, and results are deleted
idempotency_keys  the keys of items
retries           counts the recent attempts after which items have returned
producers         the operations and questions that need no claim
schedules         which ticks have entered their queues
operations        carries out the operations of `messages`
"""
