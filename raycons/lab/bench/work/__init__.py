"""Maps, queues and durable actors, and the start of a program.

maps       `map` compared with plain Ray tasks
map_jobs   `map` compared with the simplest other way to run the same job
queues     items per second
actors     a durable actor compared with an ordinary one
starts     the time until a program's first result
"""
