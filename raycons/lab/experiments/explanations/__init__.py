"""Explains an operation's latency from causes, without knowing the protocol.

Each step of a member is triggered by a message, a sync or a timer. The path from the reply back to
the request through these triggers is the operation's critical path.

recorder     records the inputs and outputs of a process
sampling     keeps a part of these records under heavy load on Ray
graph        links each output to its inputs, and each message to its sender
conditions   the pauses, crashes, cuts and elections at each time
paths        finds an operation's critical path
waits        names what a step on that path waited for
explanation  the public class, and its waterfall
"""
