"""What a member reports about itself.

report           the status of a replica
metrics          its metrics
logs             its log file
trace_recorder   its messages and changes of role
message_text     describes a message in a few words
"""
