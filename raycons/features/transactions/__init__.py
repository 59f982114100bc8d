"""Transactions over several databases, which survive the loss of their coordinator.

transaction    what users call: `raycons.transaction` and `raycons.aio.transaction`
interface      the same calls, which can be imported without psycopg
participants   the contract of a database that takes part
second_loop    a separate event loop for the user's participants in blocking code
postgres       PostgreSQL as a participant
branch         the user's transaction in a PostgreSQL database
adapters       accepts the connections of drivers, SQLAlchemy and Django
sessions       checks the user's connections, and identifies their databases
drivers        runs commands over psycopg 3 and psycopg2 connections
libpq          runs one command through libpq, from the event loop
gathering      waits for several databases at the same time
conflicts      the errors after which a transaction can run again
other_clusters the key-value store of another cluster as a participant
keyvalue       `t.kv`, whose writes commit in the same entry as the decision
commit         executes the requests of the pure coordinator (`consensus.commitment`)
registration   announces a process as a coordinator
registry       registers a database, after checking that the resolver can reach it
unreachable    tracks the databases that the resolver cannot reach
conninfo       the connection strings with which another process reaches a database
passwords      rotating passwords: `WithPassword`
records        what the cluster stores about transactions
resolver       finishes the transactions of coordinators that have died
recovery_connection   the resolver's connection to a database
listing        lists open transactions, and finishes them on request
"""
