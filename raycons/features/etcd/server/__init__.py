"""Serves gRPC and JSON on one port; it knows calls and messages, and nothing of the store.

contract        what the server and its services promise each other
limits          what clients may ask
listening       the port
connections     its sockets
tls             TLS between bytes and bytes
http1           a connection with HTTP/1.1
http2           one with HTTP/2
frames          its frames
headers         its header blocks
streams         its streams, and their flow control
exchange        one request and its response
routing         decides what a request is
calls           the life of a call
grpc_calls      calls in gRPC
json_calls      calls in JSON
json_messages   their messages
"""
