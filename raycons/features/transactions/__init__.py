"""Transactions over several databases, whose coordinator can be lost at any moment.

transaction    what users call: `raycons.transaction` and `raycons.aio.transaction`
interface      the same calls, which can be imported without psycopg
participants   the contract of a database that takes part
second_loop    where the user's own participants run in blocking code
postgres       PostgreSQL as a participant
branch         the user's transaction in a PostgreSQL database
adapters       what users pass for a database: connections of drivers, SQLAlchemy and Django
sessions       checks the users' connections, and finds out where they lead to
drivers        runs commands over them
libpq          the same for one open connection of psycopg
gathering      waits for several databases at the same time
conflicts      the errors after which a transaction can run again
other_clusters the key-value store of another cluster as a participant
keyvalue       the deciding cluster's own store, which takes part in the entry that decides
commit         carries out what the pure coordinator requests (`consensus.commitment`)
registration   announces a process as a coordinator
registry       stores how to reach a database, once the resolver has reached it that way
unreachable    the databases that the resolver no longer reaches
conninfo       the connection strings with which another process reaches a database
passwords      passwords that change: `WithPassword`
records        what the cluster stores about transactions
resolver       finishes what lost coordinators have left
recovery_connection   its connection to a database
listing        lists open transactions, and finishes them on request
"""
