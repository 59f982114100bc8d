"""Maps, queues and durable actors, and the start of a program.

maps       `map` beside plain Ray tasks
map_jobs   `map` beside the plainest way to do the same job
queues     items a second
actors     a durable actor beside an ordinary one
starts     the time until a program's first result
"""
